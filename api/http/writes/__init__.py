"""Writes the records of HTTP requests: parses the bodies, builds batches, and appends them at the leaders."""
