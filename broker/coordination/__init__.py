"""What the coordinators of groups, transactions and schemas share: each keeps its state in a compacted topic."""
