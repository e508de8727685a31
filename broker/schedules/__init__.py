"""The coordinators of scheduled records, which store schedules and write each record to its topic when it is due.

A node that has never seen a schedule imports only `host.py` and `log_events.py`.
"""
