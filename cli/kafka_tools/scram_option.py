"""Parses a SCRAM credential in the form that Kafka's tools take: `SCRAM-SHA-512=[name=alice,password=secret]`.

Error messages never repeat the password.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import click

from kraft_log.core.access.secret import Secret
from metadata.access.credentials import MAX_ITERATIONS, MIN_ITERATIONS, ScramMechanism
from metadata.access.user_names import check_password
from wire.errors import RefusedError

MECHANISMS: Final = tuple(map(str, ScramMechanism))
_PART: Final = re.compile(r'\s*(\w+)=(?:"([^"]*)"\s*(?=,|\Z)|([^,]*))(?:,|\Z)')


class ScramOption(NamedTuple):
    mechanism: ScramMechanism
    iterations: int
    parts: Mapping[str, str]


def parse_scram(option: str, text: str, *, known: Sequence[str]) -> ScramOption:
    """Parse a credential that may have the keys in `known`. Raise UsageError, naming `option`, if it is invalid.

    A value that contains a comma must be in double quotes.
    """
    mechanism, _, listed = text.strip().partition("=")
    if mechanism not in MECHANISMS:
        raise click.UsageError(f"{option}: a credential begins with {' or '.join(MECHANISMS)}, and then =[...].")
    if listed.startswith("[") and listed.endswith("]"):
        listed = listed[1:-1]
    parts = {}
    position = 0
    while position < len(listed):
        if (found := _PART.match(listed, position)) is None or found[1] not in known:
            raise click.UsageError(f"{option}: expected {mechanism}=[KEY=VALUE,...] with the keys {', '.join(known)}.")
        value = found[3] if found[2] is None else found[2]
        parts[found[1]] = Secret(value) if found[1].endswith("password") else value
        position = found.end()
    iterations = parts.get("iterations", str(MIN_ITERATIONS))
    if not re.fullmatch("[0-9]{1,9}", iterations) or not MIN_ITERATIONS <= int(iterations) <= MAX_ITERATIONS:
        raise click.UsageError(f"{option}: iterations must be from {MIN_ITERATIONS} to {MAX_ITERATIONS}.")
    try:
        if "password" in parts:
            check_password(parts["password"])
    except RefusedError as refused:
        raise click.UsageError(f"{option}: {refused.message}.") from None
    return ScramOption(ScramMechanism(mechanism), int(iterations), parts)
