"""Where the directory of a node is, and whether it was copied or moved there."""
