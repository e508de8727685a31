"""The HTTP API: the resources of Confluent's REST API v3, the v2 routes on the same handlers, and reads by offset."""
