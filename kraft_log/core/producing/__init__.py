"""Writes records, atomic batches and schedules.

A message becomes a row (`rows.py`), gets its partition (`producer.py`), and leaves with that partition's other waiting
records (`partition_writer.py`). `write_rules.py` keeps a retry from writing it twice.
"""
