"""Gets a request to the cluster: `session.py` knows which node should get it, and `requester.py` sends it."""
