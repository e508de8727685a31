"""The parts of `kraft work`: the worker, the lock of a job, and its command."""
