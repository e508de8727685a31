"""Compares the replicas of a partition by their records, for `kraft log verify`."""
