"""How a broker gives its leaderships to other replicas, and when."""
