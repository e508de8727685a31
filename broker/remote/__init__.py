"""Tiered storage in the cluster's store: uploads, reads, checkpoints and the sweep.

A node that uses no store imports only `remote_storage.py` and `context.py`.
"""
