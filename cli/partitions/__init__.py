"""`kraft partition`: lists of partitions, and moves of replicas and leaderships.

Other commands that name or describe partitions use `arguments.py` and `state_texts.py`.
"""
