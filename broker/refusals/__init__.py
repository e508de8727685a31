"""Traces of requests that were not stored, for senders that lose their data at a refusal."""
