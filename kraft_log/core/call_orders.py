"""The data that `kraft work --call` passes to `kraft_log/_call_worker.py`."""

from typing import TypedDict


class Orders(TypedDict):
    """The handler, the queue, the cluster and the login, as the command has resolved them from its options."""

    function: str
    topics: list[str]
    group: str
    concurrency: int
    drain: bool
    quiet: bool
    servers: list[str]
    user: str | None
    password: str | None
    authorities: str
    """The certificates to trust, in PEM. If it is empty, the system's certificates are trusted."""
    timeout_s: float | None
    exit_codes: dict[str, int]
    """The exit code for a request that has failed with an HTTP status, by that status as text."""
