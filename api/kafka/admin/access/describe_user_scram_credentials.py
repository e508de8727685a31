"""DescribeUserScramCredentials (version 0) returns the SCRAM mechanisms and iteration counts of users (KIP-554)."""

from collections import Counter
from typing import Final

from api.kafka.context import Caller
from api.kafka.declaration import kafka_api
from api.kafka.lists.list_rule import CHANGES_MAX, AtMost
from api.kafka.order.request_scope import all_access
from api.kafka.rights.needs import for_cluster
from broker.now_or_later import NowOrLater
from broker.steps import begin, collect
from metadata.access.acls import Operation
from metadata.access.credentials import ScramMechanism, Users
from wire.errors import ErrorCode
from wire.messages.describe_user_scram_credentials import (
    SCRAM_SHA_256,
    SCRAM_SHA_512,
    CredentialInfo,
    DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
)
from wire.messages.headers import RequestHeader

MECHANISMS: Final = {SCRAM_SHA_256: ScramMechanism.SHA_256, SCRAM_SHA_512: ScramMechanism.SHA_512}
"""The SCRAM mechanisms, by the numbers that Kafka's protocol uses for them."""


@kafka_api(
    needs=for_cluster(Operation.DESCRIBE), reads=all_access, lists=AtMost(CHANGES_MAX, "users"), one_at_a_time=True
)
def handle(
    caller: Caller, _: RequestHeader, request: DescribeUserScramCredentialsRequest
) -> NowOrLater[DescribeUserScramCredentialsResponse]:
    return begin(_describe(caller, request))


async def _describe(
    caller: Caller, request: DescribeUserScramCredentialsRequest
) -> DescribeUserScramCredentialsResponse:
    users = caller.listener.context.node.image.access.users
    asked = Counter(user.name for user in request.users or ()) or Counter(sorted(users))
    return DescribeUserScramCredentialsResponse(
        error_message=None, results=await collect(_result(users, name, count) for name, count in asked.items())
    )


def _result(users: Users, name: str, count: int) -> DescribeUserScramCredentialsResult:
    if count > 1:
        message = f"user {name!r} is named more than once"
        return DescribeUserScramCredentialsResult(name, ErrorCode.DUPLICATE_RESOURCE, message)
    if name not in users:
        message = f"there is no user {name!r}"
        return DescribeUserScramCredentialsResult(name, ErrorCode.RESOURCE_NOT_FOUND, message)
    infos = [
        CredentialInfo(number, users[name][mechanism].iterations)
        for number, mechanism in MECHANISMS.items()
        if mechanism in users[name]
    ]
    return DescribeUserScramCredentialsResult(name, error_message=None, credential_infos=infos)
