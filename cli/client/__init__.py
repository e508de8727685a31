"""Finds a cluster, logs in and sends requests to it. What a command does with the responses lies elsewhere."""
