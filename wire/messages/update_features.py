"""UpdateFeatures: change the levels of a cluster's features (KIP-584)."""

from typing import Annotated, ClassVar

from wire.messages.api import Api, ApiKey
from wire.schema import Int8, Int16, Int32, Message, Versions, empty, since, until

VERSIONS = Versions(0, 2, flexible_from=0)


class FeatureUpdateKey(Message, frozen=True):
    """The new level for one feature.

    `upgrade_type` is 1 for an upgrade, 2 for a downgrade without data loss, and 3 for a downgrade that may lose data.
    """

    feature: str = ""
    max_version_level: Int16 = 0
    allow_downgrade: Annotated[bool, until(0)] = False
    upgrade_type: Annotated[Int8, since(1)] = 1


class UpdateFeaturesRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    timeout_ms: Int32 = 60_000
    feature_updates: list[FeatureUpdateKey] = empty()
    validate_only: Annotated[bool, since(1)] = False


class UpdatableFeatureResult(Message, frozen=True):
    feature: str = ""
    error_code: Int16 = 0
    error_message: str | None = ""


class UpdateFeaturesResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = ""
    results: Annotated[list[UpdatableFeatureResult], until(1)] = empty()


UPDATE_FEATURES = Api(ApiKey.UPDATE_FEATURES, UpdateFeaturesRequest, UpdateFeaturesResponse)
