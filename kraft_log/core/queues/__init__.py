"""Declares queues, and runs their jobs.

`worker.py` acquires jobs and gives each to a handler (`handlers.py`). `job_locks.py` renews their locks meanwhile, and
sends their verdicts.
"""
