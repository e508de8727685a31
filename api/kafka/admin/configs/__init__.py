"""Kafka's APIs for the configs of topics and brokers."""
