"""Brings a request to the node that must serve it: a partition's leader, a coordinator, or every broker."""
