"""Writes records, atomic batches and schedules.

A message becomes a row (`rows.py`), gets its partition (`producer.py`), and waits with that partition's other records
(`partition_writer.py`). `dispatcher.py` then sends them, if possible in one request with other partitions
(`bundles.py`). `write_rules.py` keeps a retry from writing a record twice. `kraft produce` shares the last two modules,
and the decisions in `write_plan.py`.
"""
