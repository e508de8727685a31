"""Damage costs nothing while any replica has the same batch, and otherwise only that batch (S18).

A reader, the cleaner or `scrubber.py` finds a gap. `repairs.py` then tries these steps, in this order:

1. `donors.py` gets the gap's batches from other replicas, and `log_writes.py` writes them in place.
2. `whole_copies.py` has the replica copy its leader's whole log.
3. `accepted_losses.py` gives the batches up, if an operator says so.

`findings.py` words all this for health.
"""
