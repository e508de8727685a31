"""Kafka's APIs for users, ACLs and quotas."""
