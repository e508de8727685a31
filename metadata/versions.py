"""The cluster's metadata version: which commands and requests it allows, and how it rises. It never falls.

Nodes of two releases run side by side while the version is one that both know: a node writes only commands and
snapshots that the others can read. An operator raises the version when all nodes run the newer release.

A cluster below `LOWEST_SERVED_VERSION` is raised to that version by its starting nodes, and does nothing else before.
"""

from metadata.answers import AdminAnswer, Done
from metadata.commands import Command, SetMetadataVersion, SetTransactionVersion
from metadata.image import (
    FIRST_METADATA_VERSION,
    LATEST_METADATA_VERSION,
    LATEST_TRANSACTION_VERSION,
    LOWEST_SERVED_VERSION,
    Image,
)
from metadata.requests import (
    AdminRequest,
    SetMetadataVersionRequest,
    SetTransactionVersionRequest,
    UnregisterBrokerRequest,
)
from wire.errors import ErrorCode, RefusedError


def supported_version(image: Image) -> int:
    """The highest metadata version that all registered brokers support."""
    return min((broker.metadata_version_max for broker in image.brokers.values()), default=FIRST_METADATA_VERSION)


def check_served(image: Image, request: AdminRequest) -> None:
    """Refuse a client's request (BROKER_NOT_AVAILABLE) below `LOWEST_SERVED_VERSION`, unless it helps to get there."""
    if not image.is_served and not isinstance(request, SetMetadataVersionRequest | UnregisterBrokerRequest):
        reason = floor_obstacle(image) or "the cluster is raising its metadata version: try again"
        raise RefusedError(ErrorCode.BROKER_NOT_AVAILABLE, f"nothing was changed, because {reason}")


def floor_obstacle(image: Image) -> str | None:
    """Return which brokers keep the cluster below `LOWEST_SERVED_VERSION` and what helps, or None if none does.

    No rule may drop such a broker by itself: it may still run, or have the only copy of some records.
    """
    if not (behind := _brokers_behind(image, LOWEST_SERVED_VERSION)):
        return None
    return (
        f"the cluster needs metadata version {LOWEST_SERVED_VERSION}, and {behind} last ran a release that can't read "
        "it: start all nodes with this release, and they raise the version. To avoid that downtime, upgrade to 0.17.0 "
        "first. If a node is gone for good, start an empty one with its server.properties: "
        "`kraft node -c FILE --format`"
    )


def check_command(image: Image, command: Command) -> None:
    """Refuse a command that some node of the cluster might not know, before it gets into the log."""
    if image.cluster_metadata_version < command.METADATA_VERSION:
        raise _needs(image, command.METADATA_VERSION)


def check_setting(image: Image, name: str, needed: int) -> None:
    """Refuse a dynamic setting (UNSUPPORTED_VERSION) while some node of the cluster might not know it."""
    check_version(image, needed, f"config {name!r}")


def check_version(image: Image, needed: int, subject: str) -> None:
    """Refuse `subject` (UNSUPPORTED_VERSION) while some node of the cluster might not know it."""
    if image.cluster_metadata_version < needed:
        raise _needs(image, needed, subject)


def check_controller(image: Image, request: AdminRequest, controller_id: int) -> None:
    """Raise RefusedError(UNSUPPORTED_VERSION) if the controller's node runs a release too old for this request."""
    controller = image.brokers.get(controller_id)
    readable = LATEST_METADATA_VERSION if controller is None else controller.metadata_version_max
    if isinstance(request, SetMetadataVersionRequest):
        if readable < request.version <= LATEST_METADATA_VERSION:
            raise _behind(image, request.version)
    elif readable < request.METADATA_VERSION:
        raise _needs(image, request.METADATA_VERSION)


def decide_version(request: SetMetadataVersionRequest, image: Image, *, secret: bytes) -> Command | AdminAnswer:
    """Return the command that raises the metadata version, or `Done` if the cluster has that version.

    `secret` must be random bytes. Raises RefusedError(UNSUPPORTED_VERSION) for a lower or unsupported version.
    """
    if request.version == image.cluster_metadata_version:
        return Done(index=image.applied_index)
    if not FIRST_METADATA_VERSION <= request.version <= LATEST_METADATA_VERSION:
        raise RefusedError(
            ErrorCode.UNSUPPORTED_VERSION,
            f"version {request.version} must be from {FIRST_METADATA_VERSION} to {LATEST_METADATA_VERSION}",
        )
    if request.version < image.cluster_metadata_version:
        raise RefusedError(
            ErrorCode.UNSUPPORTED_VERSION,
            f"the cluster is at metadata version {image.cluster_metadata_version}, and there is no way back to "
            f"{request.version}",
        )
    if request.version > supported_version(image):
        raise _behind(image, request.version)
    return raise_version(image, request.version, secret=secret)


def raise_version(image: Image, version: int, *, secret: bytes) -> SetMetadataVersion:
    """Return the command that raises the metadata version to `version`. `secret` must be random bytes."""
    return SetMetadataVersion(expected_version=image.cluster_metadata_version, version=version, secret=secret)


def decide_transaction_version(request: SetTransactionVersionRequest, image: Image) -> Command | AdminAnswer:
    """Return the command that sets `transaction.version`, or `Done` if the cluster has that level.

    The level may also be lowered, because nodes serve every level.
    """
    if request.version == image.transaction_version:
        return Done(index=image.applied_index)
    if not 0 <= request.version <= LATEST_TRANSACTION_VERSION:
        raise RefusedError(
            ErrorCode.UNSUPPORTED_VERSION,
            f"transaction.version {request.version} must be from 0 to {LATEST_TRANSACTION_VERSION}",
        )
    return SetTransactionVersion(version=request.version)


def _needs(image: Image, needed: int, subject: str = "this") -> RefusedError:
    behind = _brokers_behind(image, needed)
    first = f"upgrade {behind}, then " if behind else ""
    return RefusedError(
        ErrorCode.UNSUPPORTED_VERSION,
        f"{subject} needs metadata version {needed}, and the cluster is at {image.cluster_metadata_version}: {first}"
        "run `kraft cluster upgrade`",
    )


def _behind(image: Image, version: int) -> RefusedError:
    return RefusedError(
        ErrorCode.UNSUPPORTED_VERSION,
        f"{_brokers_behind(image, version)} cannot read metadata version {version}: install this release there and "
        "restart, or remove what will not return with `kraft broker remove`",
    )


def _brokers_behind(image: Image, version: int) -> str:
    ids = sorted(b.broker_id for b in image.brokers.values() if b.metadata_version_max < version)
    return f"{'brokers' if len(ids) > 1 else 'broker'} {', '.join(map(str, ids))}" if ids else ""
