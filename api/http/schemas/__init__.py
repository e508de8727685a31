"""The HTTP routes of the schema registry, which follow Confluent's API, and the client of an external registry."""
