"""The output of `kafka-metadata-quorum describe`, with the labels and columns of Kafka's tool (pure).

A Raft index names the last entry, while Kafka's offsets name the entry after it. As in Kafka, -1 means unknown.
"""

import json
from typing import Final

from cli.terminal.failure import ExitCode, Failure
from kraft_log.api_types import ObserverData, QuorumData, VoterData

UNKNOWN: Final = -1
NO_DIRECTORY: Final = "A" * 22
"""Kafka's text for the id that consists of zeros."""
HEADINGS: Final = (
    "NodeId",
    "DirectoryId",
    "LogEndOffset",
    "Lag",
    "LastFetchTimestamp",
    "LastCaughtUpTimestamp",
    "Status",
)


def status_lines(quorum: QuorumData) -> list[str]:
    lag = _end_offset(_leader(quorum)) - min(map(_end_offset, quorum["voters"]))
    voters = [
        _identity(voter) | {"endpoints": [f"CONTROLLER://{voter['host']}:{voter['port']}"]}
        for voter in quorum["voters"]
    ]
    facts = {
        "ClusterId": quorum["cluster_id"],
        "LeaderId": quorum["leader_id"],
        "LeaderEpoch": quorum["term"],
        "HighWatermark": quorum["commit_index"] + 1,
        "MaxFollowerLag": lag,
        "MaxFollowerLagTimeMs": _longest_silence_ms(quorum),
        "CurrentVoters": json.dumps(voters),
        "CurrentObservers": json.dumps([_identity(observer) for observer in quorum["observers"]]),
    }
    return [f"{label + ':':<24}{value}" for label, value in facts.items()]


def replication_lines(quorum: QuorumData, *, now_ms: int, is_human_readable: bool) -> list[str]:
    leader = _leader(quorum)

    def time_text(ago_ms: int | None) -> str:
        if ago_ms is None:
            return str(UNKNOWN)
        return f"{ago_ms} ms ago" if is_human_readable else str(now_ms - ago_ms)

    def row_of(node: VoterData | ObserverData, status: str) -> tuple[object, ...]:
        lag = max(0, _end_offset(leader) - _end_offset(node))  # a follower's fsync may end before the leader's
        heard = time_text(0 if node is leader else node["last_heard_ms"])
        return *_identity(node).values(), _end_offset(node), lag, heard, UNKNOWN if lag else heard, status

    rows = [HEADINGS, row_of(leader, "Leader")]
    rows += [row_of(voter, "Follower") for voter in quorum["voters"] if voter is not leader]
    rows += [row_of(observer, "Observer") for observer in quorum["observers"]]
    widths = [max(len(str(cell)) for cell in column) for column in zip(*rows, strict=True)]
    return ["\t".join(f"{cell:<{width}}" for cell, width in zip(row, widths, strict=True)) for row in rows]


def _leader(quorum: QuorumData) -> VoterData:
    """Return the quorum's leader. Raise Failure unless it has written the document, because only it knows the lags."""
    for voter in quorum["voters"]:
        if voter["node_id"] == quorum["leader_id"] and voter["match_index"] is not None:
            return voter
    raise Failure("the leader of the metadata quorum does not respond: retry", ExitCode.UNAVAILABLE)


def _longest_silence_ms(quorum: QuorumData) -> int:
    """Return a lower bound of the time by which a voter lags, so that an alert with a threshold sees a dead voter."""
    known = [voter["last_heard_ms"] for voter in quorum["voters"] if voter["last_heard_ms"] is not None]
    return max(known) if len(known) == len(quorum["voters"]) else UNKNOWN


def _end_offset(node: VoterData | ObserverData) -> int:
    return UNKNOWN if node["match_index"] is None else node["match_index"] + 1


def _identity(node: VoterData | ObserverData) -> dict[str, object]:
    return {"id": node["node_id"], "directoryId": node["directory_id"] or NO_DIRECTORY}
