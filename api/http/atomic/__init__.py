"""Atomic batches: records for any partitions, and the offsets of a consumer instance, in one transaction."""
