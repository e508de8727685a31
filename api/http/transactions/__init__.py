"""Transactions as operators see and abort them."""
