"""AlterClientQuotas: set or remove quotas of entities such as users. Each entity succeeds or fails alone (KIP-546)."""

from typing import ClassVar

from wire.messages.api import Api, ApiKey
from wire.schema import Float64, Int16, Int32, Message, Versions, empty

VERSIONS = Versions(0, 1, flexible_from=1)


class AlteredQuotaEntity(Message, frozen=True):
    """One part of the entity whose quota is changed, such as a user. A null name means the default for that type."""

    entity_type: str = ""
    entity_name: str | None = ""


class QuotaOperation(Message, frozen=True):
    """Sets the quota `key` to `value`, or removes that quota if `remove` is true."""

    key: str = ""
    value: Float64 = 0.0
    remove: bool = False


class QuotaAlteration(Message, frozen=True):
    entity: list[AlteredQuotaEntity] = empty()
    ops: list[QuotaOperation] = empty()


class AlterClientQuotasRequest(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    entries: list[QuotaAlteration] = empty()
    validate_only: bool = False


class QuotaAlterationResult(Message, frozen=True):
    error_code: Int16 = 0
    error_message: str | None = ""
    entity: list[AlteredQuotaEntity] = empty()


class AlterClientQuotasResponse(Message, frozen=True):
    wire_versions: ClassVar = VERSIONS

    throttle_time_ms: Int32 = 0
    entries: list[QuotaAlterationResult] = empty()


ALTER_CLIENT_QUOTAS = Api(ApiKey.ALTER_CLIENT_QUOTAS, AlterClientQuotasRequest, AlterClientQuotasResponse)
