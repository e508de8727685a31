"""Adds the request that works to the error about a guessed URL, method or body.

Invariant: a hint is made only of the client's own request and the public list of routes. So it reveals nothing about
the cluster, not even whether a topic exists.
"""
