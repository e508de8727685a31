"""Authorizes Kafka requests: each handler declares the permissions that it needs, and `guard.py` checks them."""
