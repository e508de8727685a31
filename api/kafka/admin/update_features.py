"""UpdateFeatures (versions 0-2) changes the levels of the cluster's features (KIP-584).

`kraft.metadata.version` is the cluster's metadata version, and can only rise. `transaction.version` can rise and fall.
`kraft.version` and the features of groups can't be changed. Kafka's
`metadata.version` is refused. As in Kafka, one refused update makes the whole request fail.

Version 1 can validate without changing anything. Version 2 has only one result for the whole request.
"""

import asyncio
from collections.abc import Iterator
from typing import Final

from api.kafka.admin.admin_calls import AdminCall, Failure, attempt
from api.kafka.api_versions import FIXED_FEATURES, METADATA_FEATURE, SUPPORTED_FEATURES, TRANSACTION_FEATURE
from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import FEW_MAX, AtMost
from api.kafka.rights.needs import for_cluster
from metadata.access.acls import Operation
from metadata.image import Image
from metadata.requests import AdminRequest, SetMetadataVersionRequest, SetTransactionVersionRequest
from metadata.versions import decide_version
from wire.errors import ErrorCode, RefusedError
from wire.messages.headers import RequestHeader
from wire.messages.update_features import (
    FeatureUpdateKey,
    UpdatableFeatureResult,
    UpdateFeaturesRequest,
    UpdateFeaturesResponse,
)

NO_SECRET: Final = bytes(16)
"""A placeholder for the cluster's secret, in a command that is only validated and never proposed."""
UPGRADE: Final = 1
DOWNGRADES: Final = (2, 3)
"""The upgrade types that lower a feature: the safe and the unsafe downgrade."""


@kafka_api(needs=for_cluster(Operation.ALTER), lists=AtMost(FEW_MAX, "feature_updates"))
def handle(caller: Caller, _: RequestHeader, request: UpdateFeaturesRequest) -> asyncio.Future[UpdateFeaturesResponse]:
    return asyncio.ensure_future(_update(caller, request))


async def _update(caller: Caller, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse:
    failure = await attempt(_change_levels(AdminCall(caller, timeout_ms=request.timeout_ms), request))
    if isinstance(failure, Failure):
        is_refused = failure.code is ErrorCode.UNSUPPORTED_VERSION
        code = ErrorCode.INVALID_UPDATE_VERSION if is_refused else failure.code
        return UpdateFeaturesResponse(error_code=code, error_message=failure.message)
    results = [UpdatableFeatureResult(update.feature, error_message=None) for update in request.feature_updates]
    return UpdateFeaturesResponse(error_message=None, results=results)


async def _change_levels(call: AdminCall, request: UpdateFeaturesRequest) -> None:
    updates = {update.feature: update for update in request.feature_updates}
    for update in updates.values():
        _check_level(update)
    for change in list(_changes(updates, call.node.image)):
        if not request.validate_only:
            await call.ask(change)
        elif isinstance(change, SetMetadataVersionRequest):
            decide_version(change, call.node.image, secret=NO_SECRET)


def _changes(updates: dict[str, FeatureUpdateKey], image: Image) -> Iterator[AdminRequest]:
    """Yield the requests to the controller that carry out the updates, beginning with the metadata version.

    The later updates are checked here and raise RefusedError. The caller collects all requests before it sends the
    first, so that an invalid update does not leave the work half done.
    """
    if METADATA_FEATURE in updates:
        yield SetMetadataVersionRequest(version=updates[METADATA_FEATURE].max_version_level)
    for name in FIXED_FEATURES.keys() & updates.keys():
        if updates[name].max_version_level != FIXED_FEATURES[name]:
            raise _invalid(f"{name} has level {FIXED_FEATURES[name]}, which can't be changed")
    if (update := updates.get(TRANSACTION_FEATURE)) is not None:
        _check_direction(update, image.transaction_version)
        yield SetTransactionVersionRequest(version=update.max_version_level)


def _check_level(update: FeatureUpdateKey) -> None:
    """Raise RefusedError if this release does not know the feature, or does not support the requested level."""
    supported = {feature.name: range(feature.min_version, feature.max_version + 1) for feature in SUPPORTED_FEATURES}
    name = update.feature
    level = update.max_version_level
    if name not in supported:
        raise _invalid(f"there is no feature {name}: this cluster has {', '.join(supported)}")
    if level not in supported[name]:
        raise _invalid(f"{name} cannot have level {level}: it has up to {supported[name][-1]}")


def _check_direction(update: FeatureUpdateKey, level: int) -> None:
    """Refuse an upgrade that would lower the feature from `level`, and a downgrade that would raise it."""
    if update.upgrade_type not in (UPGRADE, *DOWNGRADES):
        raise _invalid(f"upgrade_type {update.upgrade_type} must be 1 to upgrade, or 2 or 3 to downgrade")
    is_downgrade = update.allow_downgrade or update.upgrade_type in DOWNGRADES
    wanted = update.max_version_level
    if wanted != level and is_downgrade != (wanted < level):
        needed = "an upgrade" if is_downgrade else "a downgrade"
        raise _invalid(f"{update.feature} has level {level}: ask for {needed} to set it to {wanted}")


def _invalid(message: str) -> RefusedError:
    return RefusedError(ErrorCode.INVALID_UPDATE_VERSION, message)
