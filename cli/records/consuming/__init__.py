"""Fetches the records of `kraft consume`: `consumer.py` without a group, and `command_member.py` with one."""
