"""A port on which nothing listens."""

from cli.local.ports import free_ports


def closed_port() -> int:
    """Return a port that no other test's server will choose either."""
    return free_ports(1)[0]
