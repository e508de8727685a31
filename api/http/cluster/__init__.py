"""The routes that administer the cluster: brokers, health, the quorum, elections, reassignments, users and ACLs."""
