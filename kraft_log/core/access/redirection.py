"""Tells clients which cluster the running test uses, so that the test does not write to a developer's real cluster."""

import functools
import warnings
from collections.abc import Callable

from kraft_log.core.access.local_cluster import LOOPBACK_HOSTS
from kraft_log.core.access.search import named_servers

find_test_servers: Callable[[], str | None] | None = None
"""The pytest plugin sets this function. It returns the HTTP listeners of the running test's `kraft_cluster`, if any."""


@functools.lru_cache
def names_cluster(addresses: str, test_servers: str) -> bool:
    """Return whether `addresses` names some nodes of the test's cluster, and nothing else."""
    try:
        named = _endpoints(addresses)
    except ValueError:
        return False
    return bool(named) and named <= _endpoints(test_servers)


def _endpoints(addresses: str) -> set[tuple[str, int]]:
    servers = named_servers(addresses, None, is_encrypted=False) or ()
    return {("localhost" if server.host in LOOPBACK_HOSTS else server.host, server.port) for server in servers}


def warn_of_other_cluster(addresses: str) -> None:
    """Warn that a client does not use the test's cluster. That may be intended, so the warning never fails the test."""
    try:
        warnings.warn(
            f"a client uses {addresses}, and not this test's kraft_cluster. To redirect it, call "
            'monkeypatch.setenv("KRAFT_BOOTSTRAP_SERVER", kraft_cluster.http_servers) in a fixture. If you mean the '
            "other cluster, pass its address to the client.",
            stacklevel=1,
        )
    except UserWarning as warning:  # the project turns warnings into errors
        warnings.showwarning(warning, UserWarning, __file__, 0)
