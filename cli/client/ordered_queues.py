"""Finds the ordered queues whose jobs lose their order when a topic gets more partitions."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from cli.client.http_client import HttpClient
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from cli.terminal.plain_text import printable


def ordered_queues(client: HttpClient) -> dict[str, list[str]]:
    """Return, by topic, the ordered queues that read it, as far as the client may see them."""
    api = client.api.using(retry=False)
    ordered = []
    by_topic: dict[str, list[str]] = {}
    with _optional_check():
        ordered = [row["share_group_id"] for row in api.list_share_groups()["data"] if row.get("is_ordered")]
    for name in ordered:
        with _optional_check():
            for topic in {row["topic_name"] for row in api.get_share_group(name)["partitions"]}:
                by_topic.setdefault(topic, []).append(name)
    return by_topic


def lost_order_text(queues: Sequence[str]) -> str:
    """Return the warning before a topic of these ordered queues gets more partitions, or "" if there are none."""
    if not queues:
        return ""
    names = ", ".join(f"queue '{printable(name)}'" for name in queues)
    return (
        f"Keys will move to other partitions, so unfinished jobs lose their order in {names}. "
        "To keep it, stop the producers and let those jobs finish first."
    )


@contextmanager
def _optional_check() -> Iterator[None]:
    """Let a failed check for ordered queues end with at most a notice, so that the partitions can still be added."""
    try:
        yield
    except Failure as failure:
        if failure.exit_code is ExitCode.UNAVAILABLE:
            current().notice(f"Could not check whether an ordered queue reads the topic: {failure.message}")
