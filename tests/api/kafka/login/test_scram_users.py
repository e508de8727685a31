"""Users over Kafka's protocol: what kafka-configs and admin clients send (KIP-554)."""

import hashlib

import pytest

from metadata.access.credentials import ScramMechanism
from tests.api.kafka.harness.raw_client import RawClient
from tests.api.kafka.login.logins import log_in
from wire.errors import ErrorCode
from wire.messages import ApiKey
from wire.messages.alter_user_scram_credentials import (
    AlterUserScramCredentialsRequest,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from wire.messages.describe_user_scram_credentials import (
    SCRAM_SHA_256,
    SCRAM_SHA_512,
    DescribeUserScramCredentialsRequest,
    UserName,
)


@pytest.fixture
async def admin(cluster):
    """A connection that needs no login."""
    return await RawClient.connect(cluster.nodes[0].listener.port)


def new(name, password="new", mechanism=SCRAM_SHA_512, *, iterations=4096, salt=b"salt", **fields):
    """As a client that salts the password itself."""
    hash_name = ScramMechanism.SHA_256.hash_name if mechanism == SCRAM_SHA_256 else ScramMechanism.SHA_512.hash_name
    salted = hashlib.pbkdf2_hmac(hash_name, password.encode(), salt or b"x", max(iterations, 1))
    return ScramCredentialUpsertion(name, mechanism, iterations, salt, fields.get("salted", salted))


async def alter(admin, *changes):
    deletions = [change for change in changes if isinstance(change, ScramCredentialDeletion)]
    upsertions = [change for change in changes if isinstance(change, ScramCredentialUpsertion)]
    request = AlterUserScramCredentialsRequest(deletions, upsertions)
    answer = await admin.ask(ApiKey.ALTER_USER_SCRAM_CREDENTIALS, request)
    return {one.user: ErrorCode(one.error_code) for one in answer.results}


async def describe(admin, *names):
    request = DescribeUserScramCredentialsRequest([UserName(name) for name in names] if names else None)
    answer = await admin.ask(ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS, request)
    assert answer.error_code == ErrorCode.NONE
    return {
        one.user: ErrorCode(one.error_code) or {info.mechanism: info.iterations for info in one.credential_infos}
        for one in answer.results
    }


@pytest.mark.ci
async def test_a_user_logs_in_with_the_password_that_the_client_has_salted(admin, connect):
    assert await alter(admin, new("carol", iterations=8192)) == {"carol": ErrorCode.NONE}
    assert (await log_in(await connect(), "carol", "new", "SCRAM-SHA-512")).error_code == ErrorCode.NONE
    assert (await log_in(await connect(), "carol", "new", "PLAIN")).error_code == ErrorCode.NONE
    wrong = await log_in(await connect(), "carol", "old", "PLAIN")
    assert wrong.error_code == ErrorCode.SASL_AUTHENTICATION_FAILED


@pytest.mark.ci
async def test_names_with_commas_and_equals_signs_can_log_in(admin, connect):
    names = ["a,b=c", "a b", "Grüße", "a:b"]
    assert await alter(admin, *map(new, names)) == dict.fromkeys(names, ErrorCode.NONE)
    for name in names:
        assert (await log_in(await connect(), name, "new", "SCRAM-SHA-512")).error_code == ErrorCode.NONE


@pytest.mark.ci
async def test_a_replaced_credential_ends_the_other_and_the_last_one_takes_the_user_along(admin):
    assert await alter(admin, new("bob", iterations=5000)) == {"bob": ErrorCode.NONE}
    assert await describe(admin, "bob") == {"bob": {SCRAM_SHA_512: 5000}}
    for _ in ("added", "replaced"):
        assert await alter(admin, new("bob", mechanism=SCRAM_SHA_256)) == {"bob": ErrorCode.NONE}
        assert await describe(admin, "bob") == {"bob": {SCRAM_SHA_256: 4096, SCRAM_SHA_512: 5000}}
    assert await alter(admin, ScramCredentialDeletion("bob", SCRAM_SHA_256)) == {"bob": ErrorCode.NONE}
    assert await describe(admin) == {"alice": {SCRAM_SHA_256: 4096, SCRAM_SHA_512: 4096}, "bob": {SCRAM_SHA_512: 5000}}
    assert await alter(admin, ScramCredentialDeletion("bob", SCRAM_SHA_512)) == {"bob": ErrorCode.NONE}
    assert await describe(admin, "bob") == {"bob": ErrorCode.RESOURCE_NOT_FOUND}
    assert await alter(admin, ScramCredentialDeletion("bob", SCRAM_SHA_512)) == {"bob": ErrorCode.RESOURCE_NOT_FOUND}


async def test_a_user_who_is_asked_for_twice_gets_an_error(admin):
    assert await describe(admin, "alice", "alice") == {"alice": ErrorCode.DUPLICATE_RESOURCE}


@pytest.mark.ci
async def test_each_user_is_changed_or_refused_alone(admin):
    unacceptable = ErrorCode.UNACCEPTABLE_CREDENTIAL
    changes = {
        "few": (new("few", iterations=4095), unacceptable),
        "many": (new("many", iterations=16385), unacceptable),
        "unsalted": (new("unsalted", salt=b""), unacceptable),
        "empty": (new("empty", salted=b""), unacceptable),
        "short": (new("short", salted=b"123"), ErrorCode.NONE),
        "": (new(""), unacceptable),
        "*": (new("*"), unacceptable),
        "two\nlines": (new("two\nlines"), unacceptable),
        "unknown": (new("unknown", mechanism=3), ErrorCode.UNSUPPORTED_SASL_MECHANISM),
        "missing": (ScramCredentialDeletion("missing", SCRAM_SHA_256), ErrorCode.RESOURCE_NOT_FOUND),
        "good": (new("good", iterations=16384), ErrorCode.NONE),
    }
    twice = [new("twice"), ScramCredentialDeletion("twice", SCRAM_SHA_512)]
    outcomes = await alter(admin, *(change for change, _ in changes.values()), *twice)
    assert outcomes == {name: code for name, (_, code) in changes.items()} | {"twice": ErrorCode.DUPLICATE_RESOURCE}
    assert (await describe(admin)).keys() == {"alice", "bob", "good", "short"}
