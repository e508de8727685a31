"""The HTTP API as the client sees it, without I/O.

`routes.py` builds a request as a value (`calls.py`), and `retries.py` decides what follows its failure.
"""
