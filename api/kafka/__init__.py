"""Serves the Kafka protocol to clients and to other brokers, from the same replicas that the HTTP API uses."""
