"""Builds the requests that set a group's offsets or settings, for any group name, even one that a URL can't hold."""

import shlex
from collections.abc import Sequence
from typing import Final

from cli.terminal.plain_text import printable
from kraft_log.api_types import AlteredConfig, GroupOffsetCommit, ShareGroupRestore
from kraft_log.core.protocol.calls import Call, segment
from kraft_log.core.requests.session import CALLS
from metadata.group_configs import GROUP_CONFIGS

OFFSETS_AT_ONCE: Final = 1_000
NAMES_BYTES_MAX: Final = 250_000
"""The most bytes that the repetitions of a group's name may take in one commit.

A commit becomes one batch in the offsets topic, and each offset in that batch repeats the name.
"""
SEGMENT_LENGTH_MAX: Final = 1_000
SHOWN_MAX: Final = 80


# Each request has a route with the group's name in its path, and one with the name in its body.


def commit_call(group_id: str, commit: GroupOffsetCommit) -> Call[object]:
    """The call that commits offsets of a consumer group."""
    if fits_into_path(group_id):
        return CALLS.commit_consumer_group_offsets(group_id, commit)
    return CALLS.commit_named_group_offsets({"group_id": group_id, **commit})


def queue_restore_call(group_id: str, restore: ShareGroupRestore) -> Call[object]:
    """The call that sets which jobs a share group has finished."""
    if fits_into_path(group_id):
        return CALLS.restore_share_group_offsets(group_id, restore)
    return CALLS.restore_named_share_group({"group_id": group_id, **restore})


def configs_call(group_id: str, changes: Sequence[AlteredConfig]) -> Call[object]:
    """The call that changes settings of a group."""
    if fits_into_path(group_id):
        return CALLS.update_group_config_batch(group_id, {"data": changes})
    return CALLS.update_named_group_configs({"group_id": group_id, "data": changes})


def any_prefix_call(group_id: str, changes: Sequence[AlteredConfig]) -> Call[object]:
    """The call that restores settings of a group whose dead-letter topic lacks the cluster's prefix."""
    return CALLS.update_named_group_configs({"group_id": group_id, "data": changes, "allow_any_prefix": True})


def config_command(group_id: str, settings: dict[str, str]) -> str:
    """Return the command line with which an operator gives a group these settings."""
    options = [word for key, value in sorted(settings.items()) for word in ("-c", f"{key}={value}")]
    if any(effect.is_risk for key in settings.keys() & GROUP_CONFIGS.keys() for effect in GROUP_CONFIGS[key].effects):
        options.append("-y")  # the restored jobs wait, so a script would be stopped (Q12)
    words = [*options, "--", group_id] if group_id.startswith("-") else [group_id, *options]
    return printable(shlex.join(["kraft", "group", "config", *words]))


def fits_into_path(group_id: str) -> bool:
    """Whether the group's name can be a segment of a URL's path. Otherwise it must go into the request's body."""
    name = segment(group_id)
    return bool(name.strip(".")) and len(name) <= SEGMENT_LENGTH_MAX  # a path loses "", "." and ".." on its way


def offsets_at_once(group_id: str) -> int:
    """Return how many offsets of this group one request may have. A long name allows fewer."""
    return max(1, min(OFFSETS_AT_ONCE, NAMES_BYTES_MAX // (len(group_id.encode()) + 1)))


def group_text(group_id: str) -> str:
    """Return a group's name for a message: shortened, with unprintable characters escaped, and visible if empty."""
    return printable(group_id[:SHOWN_MAX] + "..." * (len(group_id) > SHOWN_MAX)) or '""'
