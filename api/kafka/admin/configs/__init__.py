"""Kafka's APIs for the configs of topics, brokers and groups."""
