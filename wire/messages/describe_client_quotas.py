"""DescribeClientQuotas: the quotas of the entities that match a filter (KIP-546)."""

from typing import ClassVar

from wire.messages.api import Api, ApiKey
from wire.schema import Float64, Int8, Int16, Int32, Message, Versions, empty

VERSIONS = Versions(0, 1, flexible_from=1)

EXACT = 0
DEFAULT = 1
SPECIFIED = 2
"""The `match_type` that matches every name of an entity type, and the default entity too."""


class QuotaFilterComponent(Message, frozen=True):
    entity_type: str = ""
    match_type: Int8 = 0
    match: str | None = ""


class DescribeClientQuotasRequest(Message, frozen=True):
    """The filter that selects the entities whose quotas are listed.

    With `strict`, an entity matches only if it has no entity types besides those in `components`.
    """

    wire_versions: ClassVar = VERSIONS

    components: list[QuotaFilterComponent] = empty()
    strict: bool = False


class DescribedQuotaEntity(Message, frozen=True):
    """One part of the entity that has a quota, such as a user. A null name means the default for that type."""

    entity_type: str = ""
    entity_name: str | None = ""


class QuotaValue(Message, frozen=True):
    key: str = ""
    value: Float64 = 0.0


class DescribedQuota(Message, frozen=True):
    entity: list[DescribedQuotaEntity] = empty()
    values: list[QuotaValue] = empty()


class DescribeClientQuotasResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    error_code: Int16 = 0
    error_message: str | None = ""
    entries: list[DescribedQuota] | None = empty()


DESCRIBE_CLIENT_QUOTAS = Api(ApiKey.DESCRIBE_CLIENT_QUOTAS, DescribeClientQuotasRequest, DescribeClientQuotasResponse)
