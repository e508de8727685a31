"""The schema registry in a broker: its coordinator and log, the cache of every node, and the worker processes."""
