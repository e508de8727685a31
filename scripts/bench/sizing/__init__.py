"""Measures what fits into a node. `costs.py` uses nodes without a limit, and the loads use `limited_nodes.py`."""
