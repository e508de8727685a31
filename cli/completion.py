"""Shell completion of topic, partition, group and user names, which come from the cluster.

Invariant: if the cluster is unreachable, slow or refuses, TAB takes at most a second and prints nothing.
"""

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Final

import click

from cli.terminal.failure import Failure
from cli.terminal.invocation import Invocation

if TYPE_CHECKING:
    from cli.client.http_client import HttpClient

TIMEOUT_S: Final = 1.0
Completer = Callable[[click.Context, click.Parameter, str], list[str]]


def _completer(names_of: Callable[["HttpClient"], Collection[str]]) -> Completer:
    """Return a click completion callback that offers the names which `names_of` fetches from the cluster."""

    def complete(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
        from cli.client.bootstrap import servers  # noqa: PLC0415 - every command names its completer, only TAB needs it
        from cli.client.http_client import HttpClient  # noqa: PLC0415 - as above

        typed = context.params.get(str(parameter.name)) or ()
        invocation = context.find_root().obj or Invocation()
        try:
            client = HttpClient(servers(invocation), timeout_s=TIMEOUT_S)
            try:
                names = names_of(client)
            finally:
                client.close()
        except (Failure, OSError):
            return []
        found = [name for name in names if name.startswith(incomplete) and name not in typed]
        return [name for name in found if incomplete or not name.startswith("__")]  # as a shell hides dot files

    return complete


def _topics(client: "HttpClient") -> Collection[str]:
    return [found["topic_name"] for found in client.api.list_topics()["data"]]


def _partitions(client: "HttpClient") -> Collection[str]:
    found = client.api.list_all_partitions(limit=10_000)["data"]
    return [f"{row['topic_name']}-{row['partition_id']}" for row in found]


def _groups(client: "HttpClient") -> Collection[str]:
    return [found["consumer_group_id"] for found in client.api.list_consumer_groups()["data"]]


def _transactions(client: "HttpClient") -> Collection[str]:
    return [
        found["transactional_id"] for found in client.api.using(first_page=True).list_transactions(state="open")["data"]
    ]


def _users(client: "HttpClient") -> Collection[str]:
    return [found["user_name"] for found in client.api.list_users()["data"]]


complete_topics = _completer(_topics)
complete_partitions = _completer(_partitions)
complete_groups = _completer(_groups)
complete_transactions = _completer(_transactions)
complete_users = _completer(_users)
