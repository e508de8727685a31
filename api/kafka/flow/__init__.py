"""Flow control for Kafka connections: the memory of requests and answers, quotas, pauses, and checks of records."""
