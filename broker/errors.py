"""A broker's special errors: the unknown outcome, unreadable metadata, and refusals that have their own class.

After a `RefusedError` nothing was written. After an `OutcomeUnknownError` the request may have taken effect, so it must
never be reported as failed (S15).
"""

from typing import Literal

from kraft.errors import UnreadableStateError
from metadata.image import LATEST_METADATA_VERSION
from wire.errors import ErrorCode, RefusedError


class OutcomeUnknownError(Exception):
    """The request may or may not have taken effect: timeout, lost leadership or lost connection."""

    def __init__(self, code: ErrorCode, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message


class ForeignMetadataError(UnreadableStateError):
    """The metadata is intact but in another release's format; the node stops and says what to do."""

    @classmethod
    def of_unreadable(cls, detail: str) -> "ForeignMetadataError":
        return cls(
            f"the cluster's metadata is not in the format of this version of Kraft ({detail}); nothing was changed. "
            "A later release has probably written it. Start every node with the version that wrote it, or a later one"
        )

    @classmethod
    def of_later_version(cls, version: int) -> "ForeignMetadataError":
        return cls(
            f"this node is too old for its cluster: `kraft cluster upgrade` has raised the metadata version to "
            f"{version}, and this release of Kraft reads versions up to {LATEST_METADATA_VERSION}. Install the release "
            "that the other nodes run, and start this node again; keep its directories, whose data is intact"
        )


class RegistryRefusalError(RefusedError):
    """The schema registry has refused a call between brokers. `registry_code` is the registry's own error code."""

    def __init__(self, registry_code: int, message: str) -> None:
        super().__init__(ErrorCode.POLICY_VIOLATION, message)
        self.registry_code = registry_code


class ExpectedOffsetError(RefusedError):
    """The log end offset of a conditional append was not the expected one; nothing was written."""

    def __init__(self, *, expected_offset: int, log_end_offset: int) -> None:
        super().__init__(
            ErrorCode.INVALID_REQUEST,
            f"expected_offset is {expected_offset} but the next offset is {log_end_offset}: nothing was written; "
            f"read from {expected_offset} on, then try again with expected_offset={log_end_offset}",
        )
        self.expected_offset = expected_offset
        self.log_end_offset = log_end_offset


class IsolatedLeaderError(RefusedError):
    """The leader may have been replaced, so it can't say that there is nothing new. Clients look for its successor."""

    def __init__(self, broker_id: int, log_name: str) -> None:
        super().__init__(
            ErrorCode.NOT_LEADER_OR_FOLLOWER,
            f"broker {broker_id} does not reach the controller, and another broker may lead {log_name} and have newer "
            "records: ask another node",
        )


class LimitError(RefusedError):
    """Refuses a new schedule, group or transactional id at a limit. `cause` names that limit for HTTP clients."""

    def __init__(self, cause: Literal["schedule_limit", "state_limit"], message: str) -> None:
        super().__init__(ErrorCode.POLICY_VIOLATION, message)
        self.cause = cause


class MirrorStateError(RefusedError):
    """Refuses an ordinary write to a topic with `mirror.source`, or a copied batch for a topic without it."""

    def __init__(self, message: str) -> None:
        super().__init__(ErrorCode.POLICY_VIOLATION, message)


def read_only_error(topic_name: str) -> MirrorStateError:
    return MirrorStateError(
        f"topic {topic_name!r} is a read-only copy (mirror.source), and nothing was written. A mirror takes writes "
        "after `kraft mirror promote`, a restored topic when `kraft restore` has run to its end"
    )


class StoreUnavailableError(RefusedError):
    """The store can't deliver these records at the moment. Clients get KAFKA_STORAGE_ERROR and try again (R4)."""

    def __init__(self, log_name: str, reason: str) -> None:
        super().__init__(ErrorCode.KAFKA_STORAGE_ERROR, f"older records of {log_name} can't be read now: {reason}")

    @classmethod
    def of_slow_store(cls, log_name: str) -> "StoreUnavailableError":
        return cls(log_name, "remote storage is slow or does not respond; try again")


class StoreConflictError(RefusedError):
    """Refuses `kraft restore --take-over`, because the tiered store or the cluster is not in the state it needs."""

    def __init__(self, message: str) -> None:
        super().__init__(ErrorCode.INVALID_REQUEST, message)
