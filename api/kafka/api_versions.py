"""ApiVersions 0-5: the APIs of this node with their versions; the first request of most clients.

An unknown version gets UNSUPPORTED_VERSION in version 0 (KIP-511), and the connection stays open. 1: throttle time. 3:
name and version of the client, and features. 4: features with lowest level 0. 5: the cluster and the node that the
client means to reach; at any other it gets REBOOTSTRAP_REQUIRED, since its addresses are outdated (KIP-1242).
"""

import re
from typing import Final, Protocol

from api.kafka.context import ListenerContext
from metadata.image import (
    FIRST_METADATA_VERSION,
    LATEST_METADATA_VERSION,
    LATEST_TRANSACTION_VERSION,
    OPERATIONS_METADATA_VERSION,
)
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.api_versions import (
    ApiVersion,
    ApiVersionsRequest,
    ApiVersionsResponse,
    FinalizedFeatureKey,
    SupportedFeatureKey,
)
from wire.messages.headers import RequestHeader

_SOFTWARE: Final = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?")
METADATA_FEATURE: Final = "kraft.metadata.version"
"""The cluster's metadata version. Kafka's `metadata.version` has other levels, which its tools know by name."""
TRANSACTION_FEATURE: Final = "transaction.version"
FIXED_FEATURES: Final = {"group.version": 1, "kraft.version": 1, "share.version": 2}
"""The kinds of groups, and voters that change. Metadata version 4 brings these levels, and no request changes them."""
SUPPORTED_FEATURES: Final = (
    *(SupportedFeatureKey(name, 0, level) for name, level in FIXED_FEATURES.items()),
    SupportedFeatureKey(METADATA_FEATURE, FIRST_METADATA_VERSION, LATEST_METADATA_VERSION),
    SupportedFeatureKey(TRANSACTION_FEATURE, 0, LATEST_TRANSACTION_VERSION),
)
NO_NODE: Final = -1
WHO_SINCE: Final = 3
LEVEL_0_SINCE: Final = 4
"""Older clients fail on a feature whose lowest level is 0 (KAFKA-17011)."""


class Client(Protocol):
    client_software: str

    @property
    def listener(self) -> ListenerContext: ...


def handle(caller: Client, header: RequestHeader, request: ApiVersionsRequest) -> ApiVersionsResponse:
    who = (request.client_software_name, request.client_software_version)
    if header.api_version >= WHO_SINCE and not all(_SOFTWARE.fullmatch(word) for word in who):
        return ApiVersionsResponse(error_code=ErrorCode.INVALID_REQUEST)
    caller.client_software = " ".join(who)
    node = caller.listener.context.node
    if (request.cluster_id is None) != (request.node_id == NO_NODE):
        return ApiVersionsResponse(error_code=ErrorCode.INVALID_REQUEST)
    if request.cluster_id is not None and (request.cluster_id, request.node_id) != (node.cluster_id, node.broker_id):
        return ApiVersionsResponse(error_code=ErrorCode.REBOOTSTRAP_REQUIRED)
    image = node.image
    levels = {METADATA_FEATURE: image.cluster_metadata_version, TRANSACTION_FEATURE: image.transaction_version}
    if image.cluster_metadata_version >= OPERATIONS_METADATA_VERSION:
        levels |= FIXED_FEATURES
    return ApiVersionsResponse(
        api_keys=_keys(caller),
        supported_features=[
            feature for feature in SUPPORTED_FEATURES if feature.min_version or header.api_version >= LEVEL_0_SINCE
        ],
        finalized_features_epoch=image.applied_index,
        finalized_features=[FinalizedFeatureKey(name, level, level) for name, level in levels.items() if level],
    )


def answer_unsupported_version(caller: Client) -> ApiVersionsResponse:
    """Answer an unsupported version of ApiVersions with the supported ones."""
    versions = caller.listener.served[ApiKey.API_VERSIONS]
    only = ApiVersion(ApiKey.API_VERSIONS, versions.start, versions.stop - 1)
    return ApiVersionsResponse(error_code=ErrorCode.UNSUPPORTED_VERSION, api_keys=[only])


def _keys(caller: Client) -> list[ApiVersion]:
    return [ApiVersion(key, versions.start, versions.stop - 1) for key, versions in caller.listener.served.items()]
