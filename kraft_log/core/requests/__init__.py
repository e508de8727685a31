"""The path of one request.

`routes.py` builds a `Call`, `session.py` knows which node should get it, and `requester.py` sends it. `retries.py`
decides without I/O what follows a failure.
"""
