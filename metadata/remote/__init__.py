"""What the quorum knows of the cluster's store: which objects count, who owns the store, and the rules of topics."""
