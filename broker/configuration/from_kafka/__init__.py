"""What only Kafka's own configuration files have: providers, JAAS, prohibitions, and the variables of its image."""
