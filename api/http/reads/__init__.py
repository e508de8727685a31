"""Reads records for HTTP clients: fetches batches from the leaders, and converts them to the format of the answer."""
