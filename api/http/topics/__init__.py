"""The routes that show and change topics and their partitions."""
