"""Faults that a test can inject into a node. Only the nodes of `kraft up --ephemeral` have them."""
