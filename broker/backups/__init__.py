"""A node's part in backup and restore: it hands out objects and state, and appends at given offsets."""
