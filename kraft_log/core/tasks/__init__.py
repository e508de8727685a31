"""Turns a call of a Python function into a job, and the job back into a call. `queues/` delivers the jobs."""
