"""Reads and compares the settings in the nodes' files, for the commands that check, grow or shrink a cluster."""
