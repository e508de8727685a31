"""AlterUserScramCredentials (version 0) sets and deletes the SCRAM credentials of users (KIP-554).

The changes of one user are applied or refused as a whole. The request has no plain password, because the client, such
as `kafka-configs --alter --add-config 'SCRAM-SHA-512=[password=...]'`, salts the password itself.

Unlike in Kafka, replacing a credential ends the user's other one (`metadata/access/user_changes.py`). As in Kafka,
deleting the last credential keeps the user's ACLs and quotas, because the user may now log in another way.
"""

import asyncio
from typing import Final

from api.kafka.admin.access.describe_user_scram_credentials import MECHANISMS
from api.kafka.admin.admin_calls import AdminCall, Failure
from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.order.request_scope import all_access
from api.kafka.rights.needs import for_cluster
from metadata.access.acls import Operation
from metadata.access.credentials import MAX_ITERATIONS, MIN_ITERATIONS, ScramCredential, ScramMechanism
from metadata.access.scram import credential_of_salted
from metadata.access.user_names import check_user_name
from metadata.answers import AdminAnswer
from metadata.requests import AlterUserRequest
from wire.errors import ErrorCode, RefusedError
from wire.messages.alter_user_scram_credentials import (
    AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from wire.messages.headers import RequestHeader

SALT_BYTES_MAX: Final = 256
Change = ScramCredentialDeletion | ScramCredentialUpsertion


def _refuse_all(request: AlterUserScramCredentialsRequest, refused: RefusedError) -> AlterUserScramCredentialsResponse:
    names = dict.fromkeys(
        [*(deletion.name for deletion in request.deletions), *(upsertion.name for upsertion in request.upsertions)]
    )
    return AlterUserScramCredentialsResponse(
        results=[AlterUserScramCredentialsResult(name, refused.code, refused.message) for name in names]
    )


@kafka_api(
    needs=for_cluster(Operation.ALTER, _refuse_all),
    changes=all_access,
    lists=AtMost(CHANGES_MAX, "deletions", "upsertions"),
)
def handle(
    caller: Caller, _: RequestHeader, request: AlterUserScramCredentialsRequest
) -> asyncio.Future[AlterUserScramCredentialsResponse]:
    return asyncio.ensure_future(_alter(caller, request))


async def _alter(caller: Caller, request: AlterUserScramCredentialsRequest) -> AlterUserScramCredentialsResponse:
    call = AdminCall(caller)
    changes: list[Change] = [*request.deletions, *request.upsertions]
    by_user: dict[str, list[Change]] = {}
    for change in changes:
        by_user.setdefault(change.name, []).append(change)

    async def alter(user: tuple[str, list[Change]]) -> AdminAnswer:
        return await call.ask(_admin_request(call, *user))

    outcomes = await call.each(by_user.items(), alter)
    return AlterUserScramCredentialsResponse(
        results=[
            AlterUserScramCredentialsResult(name, outcome.code, outcome.message)
            if isinstance(outcome, Failure)
            else AlterUserScramCredentialsResult(name, error_message=None)
            for name, outcome in zip(by_user, outcomes, strict=True)
        ]
    )


def _admin_request(call: AdminCall, name: str, changes: list[Change]) -> AlterUserRequest:
    """Return the request to the controller for one user's changes. Raise RefusedError if a change is invalid."""
    check_user_name(name, for_http=False)
    credentials: dict[ScramMechanism, ScramCredential | None] = {}
    for change in changes:
        mechanism = MECHANISMS.get(change.mechanism)
        if mechanism is None:
            raise RefusedError(ErrorCode.UNSUPPORTED_SASL_MECHANISM, f"unknown SCRAM mechanism {change.mechanism}")
        if mechanism in credentials:
            raise RefusedError(ErrorCode.DUPLICATE_RESOURCE, f"{mechanism} of user {name!r} is changed more than once")
        credentials[mechanism] = None
        if isinstance(change, ScramCredentialUpsertion):
            credentials[mechanism] = _credential(change, mechanism)
    time_ms = call.node.clock_check.wall_ms()
    return AlterUserRequest(
        name=name, credentials=credentials, replaces=False, time_ms=time_ms, requester=call.requester
    )


def _credential(change: ScramCredentialUpsertion, mechanism: ScramMechanism) -> ScramCredential:
    if not MIN_ITERATIONS <= change.iterations <= MAX_ITERATIONS:
        problem = f"{change.iterations} iterations: from {MIN_ITERATIONS} to {MAX_ITERATIONS} are possible"
    elif not 1 <= len(change.salt) <= SALT_BYTES_MAX:
        problem = f"a salt of {len(change.salt)} bytes: from 1 to {SALT_BYTES_MAX} are possible"
    elif not change.salted_password:
        problem = "an empty salted password"
    else:  # as in Kafka, any length is accepted, even a length that no salted password can have
        return credential_of_salted(change.salted_password, mechanism, salt=change.salt, iterations=change.iterations)
    raise RefusedError(ErrorCode.UNACCEPTABLE_CREDENTIAL, problem)
