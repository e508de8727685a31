"""AlterClientQuotas (versions 0-1) sets and removes the quotas of users, client ids and addresses (KIP-546).

Each entity of the request succeeds or fails by itself. Version 1 is flexible.
"""

import asyncio

from api.kafka.admin.admin_calls import AdminCall, Failure, attempt, failure_of, slices
from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.order.request_scope import all_access
from api.kafka.rights.needs import for_cluster
from broker.access.rule_checks import RuleChecks
from broker.steps import Pace
from metadata import requests
from metadata.access.acls import Operation
from metadata.access.client_quotas import QuotaChanges, QuotaEntity
from metadata.access.quota_changes import checked_changes, checked_entity
from metadata.bounds import MAX_ACLS_PER_COMMAND
from wire.errors import ErrorCode, RefusedError
from wire.messages.alter_client_quotas import (
    AlterClientQuotasRequest,
    AlterClientQuotasResponse,
    QuotaAlteration,
    QuotaAlterationResult,
)
from wire.messages.headers import RequestHeader


def _refuse_all(request: AlterClientQuotasRequest, refused: RefusedError) -> AlterClientQuotasResponse:
    results = [QuotaAlterationResult(refused.code, refused.message, entry.entity) for entry in request.entries]
    return AlterClientQuotasResponse(entries=results)


@kafka_api(
    needs=for_cluster(Operation.ALTER_CONFIGS, _refuse_all), changes=all_access, lists=AtMost(CHANGES_MAX, "entries")
)
def handle(
    caller: Caller, _: RequestHeader, request: AlterClientQuotasRequest
) -> asyncio.Future[AlterClientQuotasResponse]:
    return asyncio.ensure_future(_alter(caller, request))


async def _alter(caller: Caller, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse:
    changes: dict[QuotaEntity, QuotaChanges] = {}
    entities: list[QuotaEntity | None] = []
    # An invalid entry has no entity, so its failure is stored under its index in the request.
    failures: dict[int | QuotaEntity, Failure] = {}
    call = AdminCall(caller)
    checks = RuleChecks(call.node.authorizer, call.node.image.access.users, is_literal=True)
    pace = Pace()
    for index, entry in enumerate(request.entries):
        await pace.pause_if_due()
        try:
            entity, changed = _checked(entry)
            checks.check_quota(entity, changed)
        except RefusedError as refused:
            failures[index] = failure_of(refused)
            entities.append(None)
            continue
        if entity in changes:
            failures[entity] = Failure(ErrorCode.INVALID_REQUEST, "the entity is given twice: name it once")
        changes[entity] = changed
        entities.append(entity)
    valid = [change for change in changes.items() if change[0] not in failures]
    if not request.validate_only:
        for some in slices(valid, MAX_ACLS_PER_COMMAND):
            answer = await attempt(call.ask(requests.AlterClientQuotasRequest(quotas=tuple(some))))
            if isinstance(answer, Failure):
                failures.update(dict.fromkeys((entity for entity, _ in some), answer))
    return AlterClientQuotasResponse(
        entries=[
            _result(entry, failures.get(index if entity is None else entity))
            for index, (entry, entity) in enumerate(zip(request.entries, entities, strict=True))
        ]
    )


def _checked(entry: QuotaAlteration) -> tuple[QuotaEntity, QuotaChanges]:
    entity = checked_entity((component.entity_type, component.entity_name) for component in entry.entity)
    changes = {operation.key: None if operation.remove else operation.value for operation in entry.ops}
    if len(changes) < len(entry.ops):
        raise RefusedError(ErrorCode.INVALID_REQUEST, "a limit is given twice: name it once")
    return entity, checked_changes(entity, changes)


def _result(entry: QuotaAlteration, failure: Failure | None) -> QuotaAlterationResult:
    if failure is None:
        return QuotaAlterationResult(0, None, entry.entity)
    return QuotaAlterationResult(failure.code, failure.message, entry.entity)
