"""Checks of passwords: who is let in, what a check costs, and that unknown users look like others."""

import asyncio
import hmac
from concurrent.futures import ThreadPoolExecutor

import pytest
from msgspec import structs

from broker.access import login_credentials
from broker.access import passwords as module
from broker.access.login_credentials import LoginCredentials
from broker.access.passwords import CHECKS_PER_ADDRESS_MAX, Passwords
from metadata.access.access_state import AccessState
from metadata.access.credentials import ScramMechanism
from metadata.access.scram import credential_of, credentials_of
from wire.errors import ErrorCode, RefusedError

SHA_256, SHA_512 = ScramMechanism.SHA_256, ScramMechanism.SHA_512
STATE = AccessState(
    secret=b"0123456789abcdef",
    users={"alice": credentials_of("secret", salt=b"a"), "bob": credentials_of("hidden", salt=b"b")},
)


class Users:
    def __init__(self):
        self.state = STATE

    def change(self, **users):
        self.state = structs.replace(self.state, users=users)


@pytest.fixture
def users():
    return Users()


@pytest.fixture
def checks(monkeypatch):
    """The passwords that were computed."""
    seen = []

    def counted(credential, mechanism, password):
        seen.append(password)
        return is_password(credential, mechanism, password)

    is_password = module.is_password
    monkeypatch.setattr(module, "is_password", counted)
    return seen


@pytest.fixture
async def passwords(users):
    checker = Passwords(lambda: users.state, threads=lambda count, name: ThreadPoolExecutor(count))
    yield checker
    checker.close()


async def test_only_the_right_password_of_the_right_user_is_accepted(passwords):
    assert await passwords.check("alice", "secret", address="10.0.0.1")
    assert not await passwords.check("alice", "hidden", address="10.0.0.1")
    assert not await passwords.check("bob", "secret", address="10.0.0.1")
    assert not await passwords.check("carol", "secret", address="10.0.0.1")


async def test_a_right_password_is_computed_once(passwords, checks):
    for _ in range(3):
        assert await passwords.check("alice", "secret", address="10.0.0.1")
    assert checks == ["secret"]


async def test_a_remembered_password_needs_no_hmac_and_all_refusals_need_equally_many(passwords, monkeypatch):
    assert await passwords.check("alice", "secret", address="10.0.0.1")
    computed = []
    digest = hmac.digest
    monkeypatch.setattr(hmac, "digest", lambda *arguments: computed.append(arguments) or digest(*arguments))
    assert await passwords.check("alice", "secret", address="10.0.0.1")
    assert computed == []
    counts = {}
    for user in ("alice", "bob", "unknown"):
        login_credentials._without_password.cache_clear()
        computed.clear()
        assert not await passwords.check(user, "wrong", address="10.0.0.1")
        counts[user] = len(computed)
    assert counts["alice"] == counts["bob"] == counts["unknown"] > 0


async def test_checks_that_end_at_once_do_not_count_as_waiting(passwords, checks, monkeypatch):
    def run_at_once(_executor, check):
        done = asyncio.Future()
        done.set_result(check())
        return done

    monkeypatch.setattr(asyncio.get_running_loop(), "run_in_executor", run_at_once)
    guesses = [f"guess {number}" for number in range(CHECKS_PER_ADDRESS_MAX + 1)]
    for guess in guesses:
        assert not await passwords.check("alice", guess, address="10.0.0.1")
    assert checks == guesses


async def test_a_wrong_password_and_an_unknown_user_are_computed_each_time(passwords, checks):
    for user in ("alice", "alice", "carol", "carol"):
        assert not await passwords.check(user, "wrong", address="10.0.0.1")
    assert len(checks) == 4


async def test_a_remembered_password_ends_with_its_credential(passwords, users):
    assert await passwords.check("alice", "secret", address="10.0.0.1")
    users.change(alice=credentials_of("new", salt=b"c"))
    assert not await passwords.check("alice", "secret", address="10.0.0.1")
    users.change(bob=STATE.users["bob"])
    assert not await passwords.check("alice", "secret", address="10.0.0.1")


@pytest.mark.ci
async def test_one_address_cannot_keep_out_others(passwords):
    guesses = [
        asyncio.ensure_future(passwords.check("alice", f"guess {number}", address="10.0.0.1"))
        for number in range(CHECKS_PER_ADDRESS_MAX + 1)
    ]
    assert await passwords.check("alice", "secret", address="10.0.0.2")
    outcomes = await asyncio.gather(*guesses, return_exceptions=True)
    assert outcomes[:-1] == [False] * CHECKS_PER_ADDRESS_MAX
    assert isinstance(outcomes[-1], RefusedError)
    assert ErrorCode.THROTTLING_QUOTA_EXCEEDED is outcomes[-1].code
    assert not await passwords.check("alice", "one more", address="10.0.0.1")


async def test_clients_with_the_same_password_share_one_check(passwords, checks):
    burst = [passwords.check("alice", "secret", address="10.0.0.1") for _ in range(CHECKS_PER_ADDRESS_MAX + 50)]
    assert all(await asyncio.gather(*burst))
    assert checks == ["secret"]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("mechanism", ScramMechanism)
def test_an_unknown_user_has_a_credential_like_the_others(mechanism):
    many = {f"user-{n}": credentials_of("secret", salt=bytes([n]), iterations=8192) for n in range(3)}
    state = structs.replace(STATE, users=STATE.users | many)
    real = state.users["user-1"][mechanism]
    unknown = LoginCredentials().for_mechanism(state, "carol", mechanism)
    assert (len(unknown.salt), unknown.iterations) == (len(real.salt), real.iterations)
    assert LoginCredentials().for_mechanism(state, "carol", mechanism) == unknown, "the same on all nodes"
    assert LoginCredentials().for_mechanism(state, "dave", mechanism).salt != unknown.salt


def test_an_answer_for_a_user_takes_as_long_as_for_others(monkeypatch):
    """What is computed for unknown users is computed for all."""
    computed = []

    def counted(state, user, form):
        computed.append(user)
        return unknown_user(state, user, form)

    unknown_user = login_credentials._unknown_user
    monkeypatch.setattr(login_credentials, "_unknown_user", counted)
    credentials = LoginCredentials()
    for user in ("alice", "carol"):
        credentials.for_mechanism(STATE, user, SHA_256)
        credentials.for_password(STATE, user)
    assert computed == ["alice", "alice", "carol", "carol"]


def test_a_user_without_a_mechanism_looks_unknown_to_it():
    only = {SHA_512: credential_of("secret", SHA_512, salt=b"salt", iterations=4096)}
    state = structs.replace(STATE, users={"eve": only})
    credentials = LoginCredentials()
    assert credentials.for_password(state, "eve") == (SHA_512, only[SHA_512])
    assert only[SHA_512].stored_key != credentials.for_mechanism(state, "eve", SHA_256).stored_key
    assert SHA_512 is credentials.for_password(state, "carol")[0], "as costly as for the user"
