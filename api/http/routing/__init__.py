"""Declares routes, brings each request to its handler on this node, and finds what the request's path names."""
