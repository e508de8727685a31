"""Asks an inbox's consumer group for its commits, and for its members that are not this inbox's instances."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from kraft_log.core.inbox.facts import Commit
from kraft_log.core.protocol.error_codes import GROUP_NOT_FOUND
from kraft_log.core.requests.session import CALLS
from kraft_log.errors import Refused

if TYPE_CHECKING:
    from kraft_log.core.protocol.calls import Call
    from kraft_log.core.requests.session import Session

_INSTANCE: Final = re.compile(r"inbox-(?:([0-9a-f]{16})-)?\d+-[0-9a-f]{8}")
"""An instance's name has its database's id. That of an earlier release has none, and counts as the inbox's own."""


class Strangers(NamedTuple):
    """The group's members that would take partitions away from this inbox's database."""

    consumers: list[str]
    """The client id and the host of each member that is no inbox."""
    databases: dict[str, str]
    """The host of an instance of each other database, by that database's id."""


def name_prefix(database_id: str) -> str:
    return f"inbox-{database_id}"


async def read_strangers(session: Session, group: str, database_id: str, timeout_s: float) -> Strangers:
    found = Strangers([], {})
    for member in await _listed(session, CALLS.list_consumers(group), timeout_s):
        if (instance := _INSTANCE.fullmatch(member["client_id"])) is None:
            found.consumers.append(f"{member['client_id']} at {member['host']}")
        elif instance[1] not in (None, database_id):
            found.databases[instance[1]] = member["host"]
    return found


async def read_commits(session: Session, group: str, timeout_s: float | None = None) -> dict[tuple[str, int], Commit]:
    return {
        (row["topic_name"], row["partition_id"]): Commit.of(row["offset"], row["metadata_text"])
        for row in await _listed(session, CALLS.list_consumer_group_offsets(group), timeout_s)
        if row["offset"] is not None
    }


async def _listed(session: Session, call: Call[Any], timeout_s: float | None) -> list[Any]:
    """Return the items of a list of the group, which has none if it does not exist. Raises KraftError."""
    try:
        return list((await session.ask(call, timeout_s=timeout_s or session.timeout_s))["data"])
    except Refused as error:
        if error.code != GROUP_NOT_FOUND:
            raise
        return []
