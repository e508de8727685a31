"""The application of committed commands to the image, which has the same result on every node."""
