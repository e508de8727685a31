"""Appends at the leader of any partition, on this broker or another."""
