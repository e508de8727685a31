"""Kafka's APIs for topics, configs, replicas and brokers.

`access/` has the APIs for users, ACLs and quotas, and `configs/` has those for configs.
"""
