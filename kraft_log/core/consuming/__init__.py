"""Reads records: `reader.py` without a group, and `member.py` and the other modules as a member of a group."""
