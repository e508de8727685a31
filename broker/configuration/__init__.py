"""A node's settings: keys, files, values, and the rules between them.

`from_kafka/` reads what only Kafka's configuration files have.
"""
