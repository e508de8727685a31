"""Log compaction, also called cleaning, which keeps only the last record of each key."""
