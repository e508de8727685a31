"""What the coordinators of groups and transactions share: their state is a replicated, compacted log."""
