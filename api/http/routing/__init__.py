"""Brings each request to its handler, and to the node that must serve it: a partition's leader or a coordinator."""
