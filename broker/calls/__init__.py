"""Calls between brokers, over their replication listeners."""
