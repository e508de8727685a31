"""Verifies all logs of a directory, as `kraft log verify` does."""

from logstore.inspection import list_logs, verify_log


def verify_directory(storage, directory):
    """Yield the result of `verify_log` for every partition of a log directory."""
    for log in list_logs(storage, directory):
        yield verify_log(storage, log)
