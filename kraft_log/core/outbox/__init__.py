"""Implements `kraft_log.outbox`. Decision 0040 explains the protocol between the database and the cluster.

`tables.py` defines the tables, `rows.py` what a row holds, and `store.py` the statements that change them.
`databases.py` runs statements with SQLAlchemy or Django. `relay.py` writes the rows to the cluster.
"""
