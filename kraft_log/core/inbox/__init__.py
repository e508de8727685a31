"""Implements `kraft_log.inbox`. Decision 0042 explains why the database decides, and not the consumer group.

`runner.py` has the loop of one instance. It learns its partitions from `membership.py`, reads them with `pages.py`, and
gives each to a `Partition` of `partition.py`, which plans the transactions. `attempts.py` watches a `Series` of them
(`series.py`), which calls the handler of `handlers.py`, and `verdicts.py` says what becomes of a record that fails.
`store.py` has the SQL for the tables of `tables.py`.

`beginnings.py` gives a topic its first positions, and `moves.py` resumes and resets them. `facts.py` compares a
position with its group's commit, and `stops.py` words the reasons for which a partition stops.

Django and SQLAlchemy each have their `Transactions` of `transactions.py`, and their rules for routing. Both use the
`guards.py` of the databases.
"""
