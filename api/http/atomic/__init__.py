"""Atomic batches, which write records to any partitions and commit a consumer's offsets in one transaction."""
