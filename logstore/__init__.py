"""Partition files: segments, indexes, recovery, retention, compaction, and one flusher per log directory.

The logs have no locks, because only one thread uses them. The docstrings call that thread "the node's loop", although a
recovery thread takes its place while a directory is opened. "Durably" means that a change survives a power failure as
soon as the call returns. To "go offline" means that the log directory refuses all writes until a restart (S19).

Other packages use only the files at the top, such as `partition_log.py` and `log_directory.py`.
`log_compaction.py` and `damage_repair.py` name what they use of `compaction/` and `repair/`. Only `storage.py` accesses
the disk.

- `log/` has the state of one log, and the operations on it.
- `segments/` has the files of record batches, and their indexes.
- `producers/` remembers idempotent producers.
- `compaction/` keeps only the last record of each key.
- `repair/` finds and repairs damaged batches.
- `redo/` makes the small appends of all logs durable with one write.
- `files/` has open files, free space, checkpoints, folder names and deletions.
"""
