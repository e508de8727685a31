"""Authorizes Kafka requests: `registry.py` declares the rights that each API needs, and `guard.py` checks them."""
