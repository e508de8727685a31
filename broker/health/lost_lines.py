"""Words health's notices about the log lines that a node has left out or refused."""

from typing import Final

from broker.health.conditions import Condition, Finding
from broker.refusals.lines import SENDER_LEFT, LineRefusals
from broker.refusals.tallies import Tally

KINDS_NAMED_MAX: Final = 5
"""How many notices of one condition a node gives."""
_RETRY: Final = 503
_ENDS: Final = "This notice ends a day after the last"


def line_notices(refusals: LineRefusals, node_id: int, now_ms: float) -> list[Finding]:
    """Return the notices about the last day."""
    found = [_left_out_notice(node_id, tally) for tally in refusals.left_out.recent(now_ms)[:KINDS_NAMED_MAX]]
    # A failover gives many topics a 503, after which shippers retry. That must not hide a loss or a missing topic.
    refused = sorted(refusals.refused.recent(now_ms), key=lambda tally: tally.has_topic and tally.status == _RETRY)
    found += [_refusal_notice(node_id, tally) for tally in refused[:KINDS_NAMED_MAX]]
    if refusals.all_logins.is_recent(now_ms):
        found.append(_login_notice(node_id, refusals.all_logins))
    return found


def _counted(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def _left_out_notice(node_id: int, tally: Tally) -> Finding:
    what = f"node {node_id} has left out {_counted(tally.recent, 'line')} for topic {tally.topic}"
    return Finding(Condition.LINES_LEFT_OUT, f"{what}: {tally.reason}. {_ENDS} such line")


def _refusal_notice(node_id: int, tally: Tally) -> Finding:
    requests = f"{_counted(tally.recent, 'request')} with lines for topic {tally.topic}"
    if tally.status == SENDER_LEFT:
        what = f"node {node_id} could not finish {requests}, which loses lines unless the shipper retries"
        return Finding(Condition.LINES_REFUSED, f"{what}: {tally.reason}. {_ENDS} such request")
    what = f"node {node_id} has refused {requests}"
    effect = "which loses lines unless the shipper retries" if tally.status == _RETRY else "so lines may be lost"
    text = f"{what} with status {tally.status}, {effect}: {tally.reason}. {_ENDS} refusal"
    return Finding(Condition.LINES_REFUSED, text)


def _login_notice(node_id: int, tally: Tally) -> Finding:
    what = f"node {node_id} has refused {_counted(tally.recent, 'request')} with lines for wrong or missing credentials"
    return Finding(Condition.SHIPPER_LOGIN_FAILED, f"{what}, so lines may be lost: {tally.reason}. {_ENDS} refusal")
