"""What `kraft work --call` passes to the interpreter of `kraft_log/_call_worker.py`."""

from typing import TypedDict


class Orders(TypedDict):
    """What the command has found out."""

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
    """Certificates in PEM; without any, those of the system count."""
    timeout_s: float | None
    exit_codes: dict[str, int]
    """By the status of a refusal."""
