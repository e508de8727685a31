"""ApiVersions (versions 0-5) lists the APIs of this node with their versions. Most clients send it first.

A request in an unknown version is answered in version 0 with UNSUPPORTED_VERSION (KIP-511), and the connection stays
open.

Version 1 adds the throttle time. Version 3 adds the client's name and version, and the cluster's features. Version 4
also lists the features whose lowest level is 0. In version 5 the client names the cluster and the node that it means to
reach. Any other node answers REBOOTSTRAP_REQUIRED, because the client's addresses are outdated (KIP-1242).
"""

import re
from typing import Final, Protocol

from api.kafka.context import ListenerContext
from api.kafka.declaration import kafka_api
from api.kafka.rights.needs import nothing
from metadata.image import FIRST_METADATA_VERSION, LATEST_METADATA_VERSION, LATEST_TRANSACTION_VERSION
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
"""The name of the feature whose level is the cluster's metadata version.

Kafka's name `metadata.version` is not used, because Kafka's tools know its levels by name, and those levels differ.
"""
TRANSACTION_FEATURE: Final = "transaction.version"
FIXED_FEATURES: Final = {
    "eligible.leader.replicas.version": 1,
    "group.version": 1,
    "kraft.version": 1,
    "share.version": 2,
}
"""The levels of the features for eligible leader replicas, for the newer kinds of groups and for changing the voters.

No request can change these levels.
"""
SUPPORTED_FEATURES: Final = (
    *(SupportedFeatureKey(name, 0, level) for name, level in FIXED_FEATURES.items()),
    SupportedFeatureKey(METADATA_FEATURE, FIRST_METADATA_VERSION, LATEST_METADATA_VERSION),
    SupportedFeatureKey(TRANSACTION_FEATURE, 0, LATEST_TRANSACTION_VERSION),
)
NO_NODE: Final = -1
WHO_SINCE: Final = 3
"""The first version in which the client sends its name and version."""
LEVEL_0_SINCE: Final = 4
"""The first version whose answer lists features with a lowest level of 0. Older clients fail on them (KAFKA-17011)."""


class Client(Protocol):
    """What this handler needs of a connection, whether or not its client has logged in."""

    client_software: str

    @property
    def listener(self) -> ListenerContext: ...


def list_versions(caller: Client, header: RequestHeader, request: ApiVersionsRequest) -> ApiVersionsResponse:
    """Return the response to ApiVersions. A connection whose client has not logged in yet calls this directly."""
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
    levels |= FIXED_FEATURES
    return ApiVersionsResponse(
        api_keys=_keys(caller),
        supported_features=[
            feature for feature in SUPPORTED_FEATURES if feature.min_version or header.api_version >= LEVEL_0_SINCE
        ],
        finalized_features_epoch=image.applied_index,
        finalized_features=[FinalizedFeatureKey(name, level, level) for name, level in levels.items() if level],
    )


handle: Final = kafka_api(needs=nothing)(list_versions)


def answer_unsupported_version(caller: Client) -> ApiVersionsResponse:
    """Return the answer to an ApiVersions request in an unknown version. It names the supported versions."""
    versions = caller.listener.served[ApiKey.API_VERSIONS]
    only = ApiVersion(ApiKey.API_VERSIONS, versions.start, versions.stop - 1)
    return ApiVersionsResponse(error_code=ErrorCode.UNSUPPORTED_VERSION, api_keys=[only])


def _keys(caller: Client) -> list[ApiVersion]:
    return [ApiVersion(key, versions.start, versions.stop - 1) for key, versions in caller.listener.served.items()]
