"""Streams, which send records to an HTTP client as they arrive, and searches that filter the records of a stream."""
