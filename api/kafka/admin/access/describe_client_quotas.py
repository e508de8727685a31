"""DescribeClientQuotas (versions 0-1) returns the quotas of users, client ids and addresses (KIP-546).

An entity is returned if it matches every component of the filter. A component asks for an exact name, for the default,
or for any name including the default. With `strict`, an entity that has further components does not match. Version 1 is
flexible.
"""

from collections.abc import Callable
from typing import Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import FEW_MAX, AtMost
from api.kafka.order.request_scope import all_access
from api.kafka.rights.needs import for_cluster
from broker.now_or_later import NowOrLater
from broker.steps import begin, collect, keep, sort
from metadata.access.acls import Operation
from metadata.access.client_quotas import QuotaEntity
from metadata.access.quota_changes import FIELDS
from metadata.access.quota_rules import ANY, list_position
from wire.errors import ErrorCode, RefusedError
from wire.messages.describe_client_quotas import (
    DEFAULT,
    EXACT,
    SPECIFIED,
    DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
    DescribedQuota,
    DescribedQuotaEntity,
    QuotaFilterComponent,
    QuotaValue,
)
from wire.messages.headers import RequestHeader

NAMES: Final = tuple(FIELDS.items())


@kafka_api(
    needs=for_cluster(Operation.DESCRIBE_CONFIGS),
    reads=all_access,
    lists=AtMost(FEW_MAX, "components"),
    one_at_a_time=True,
)
def handle(
    caller: Caller, _: RequestHeader, request: DescribeClientQuotasRequest
) -> NowOrLater[DescribeClientQuotasResponse]:
    return begin(_describe(caller, request))


async def _describe(caller: Caller, request: DescribeClientQuotasRequest) -> DescribeClientQuotasResponse:
    try:
        matches = _filter(request)
    except RefusedError as refused:
        return DescribeClientQuotasResponse(error_code=refused.code, error_message=refused.message, entries=None)
    quotas = caller.listener.context.node.image.access.quotas
    entities = await sort(await keep(matches, quotas), key=list_position)
    return DescribeClientQuotasResponse(
        error_message=None,
        entries=await collect(
            DescribedQuota(_entity(entity), [QuotaValue(key, value) for key, value in sorted(quotas[entity].items())])
            for entity in entities
        ),
    )


def _filter(request: DescribeClientQuotasRequest) -> Callable[[QuotaEntity], bool]:
    components = {component.entity_type: component for component in request.components}
    if len(components) < len(request.components):
        raise RefusedError(ErrorCode.INVALID_REQUEST, "an entity type is given twice: name it once")
    if "ip" in components and len(components) > 1:
        raise RefusedError(ErrorCode.INVALID_REQUEST, "quotas for an ip have no user or client-id: ask for one of them")
    wanted = {FIELDS[kind]: _name(component) for kind, component in components.items() if _check(component)}

    def matches(entity: QuotaEntity) -> bool:
        for _, field in NAMES:
            name = getattr(entity, field)
            if field not in wanted:
                if request.strict and name is not None:
                    return False
            elif name is None or wanted[field] not in (None, name):
                return False
        return True

    return matches


def _check(component: QuotaFilterComponent) -> bool:
    kind = component.entity_type
    match_type = component.match_type
    if kind not in FIELDS:
        raise RefusedError(
            ErrorCode.UNSUPPORTED_VERSION, f"quotas have no entity type {kind[:64]!r}: there are {', '.join(FIELDS)}"
        )
    if match_type not in (EXACT, DEFAULT, SPECIFIED):
        raise RefusedError(ErrorCode.INVALID_REQUEST, f"match_type {match_type} is unknown: 0 to 2 are known")
    if (component.match is None) == (match_type == EXACT):
        raise RefusedError(ErrorCode.INVALID_REQUEST, "a name must be given with match_type 0, and only with it")
    return True


def _name(component: QuotaFilterComponent) -> str | None:
    """Return the name that an entity must have to match the component, or None if every name matches.

    A `QuotaEntity` stores the default under the name `ANY`.
    """
    return ANY if component.match_type == DEFAULT else component.match


def _entity(entity: QuotaEntity) -> list[DescribedQuotaEntity]:
    named = ((kind, getattr(entity, field)) for kind, field in NAMES)
    return [DescribedQuotaEntity(kind, None if name == ANY else name) for kind, name in named if name is not None]
