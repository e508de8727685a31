"""Damage in old records: find it (`scrub.py`), repair it (`patch.py`, `refill.py`), or give it up (`loss.py`).

`broker/repair/` drives these steps, and gets the batches from other replicas, or from their former logs
(`kept_batches.py`). `rewrite.py` writes a segment again.
"""
