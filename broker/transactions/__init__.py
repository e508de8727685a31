"""Transactions: their coordinators, and what leaders of partitions and coordinators of groups do for them."""
