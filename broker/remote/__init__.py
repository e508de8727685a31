"""The cluster's store: uploads, reads, checkpoints and the sweep. Only `remote_storage.py` is imported without one."""
