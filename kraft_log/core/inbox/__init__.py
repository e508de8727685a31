"""Implements `kraft_log.inbox`. Decision 0042 explains why the database decides, and not the consumer group.

`runner.py` has the loop of one instance. It learns its partitions from `membership.py`, reads them with `pages.py`, and
gives each to a `Partition` of `partition.py`, which plans the transactions. `attempts.py` runs one of them with the
handler of `handlers.py`, inside the guards of `transactions.py`. `store.py` has the SQL for the tables of `tables.py`.
"""
