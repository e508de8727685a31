"""Partition files: segments, indexes, recovery, retention, compaction, and one flusher per log directory.

The logs have no locks, because only one thread uses them. The docstrings call that thread "the node's loop", although a
recovery thread takes its place while a directory is opened. "Durably" means that a change survives a power cut as soon
as the call returns. To "go offline" means that the log directory refuses all writes until a restart (S19).
"""
