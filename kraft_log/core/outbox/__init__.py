"""Implements `kraft_log.outbox`. Decision 0040 explains the protocol between the database and the cluster.

`tables.py` defines the tables, `rows.py` what a row holds, and `store.py` the statements that change them.
`relay.py` writes the rows to the cluster. `bell.py` wakes it, and `paused_topics.py` keeps it from unavailable topics.
`inspection.py` finds what is wrong with the set-up, and `eager_jobs.py` stands in for rows in eager mode.
"""
