"""Formats records for `kraft consume` and `kraft log`."""
