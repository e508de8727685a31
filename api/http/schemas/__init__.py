"""The schema registry over HTTP: Confluent's routes, and records that are written and read as JSON."""
