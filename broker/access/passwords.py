"""Checks passwords for all listeners, against the one set of users in the metadata.

A check costs milliseconds by design, so it runs in a separate thread. The number of waiting checks is limited, in total
and for each client address. A correct password is remembered while the user's credential stays the same. A check for a
user who does not exist costs as much as any other check.
"""

import asyncio
import secrets
from collections import Counter
from collections.abc import Callable
from concurrent.futures import Executor
from functools import partial
from hashlib import blake2s
from typing import Final

from broker.access.login_credentials import LoginCredentials, checked_key
from metadata.access.access_state import AccessState
from metadata.access.credentials import MIN_ITERATIONS, Credentials, ScramCredential, ScramMechanism
from metadata.access.scram import credentials_of, is_password
from runtime.background.client_threads import counted_wait
from wire.errors import ErrorCode, RefusedError

THREADS: Final = 1
"""One thread checks hundreds of passwords a second, and leaves the other processors to the work on records."""
CHECKS_MAX: Final = 200
CHECKS_PER_ADDRESS_MAX: Final = 20
"""The most waiting checks of one address, so that a client that guesses passwords does not block other logins."""
REMEMBERED_MAX: Final = 10_000
SALT_BYTES: Final = 16


class Passwords:
    def __init__(self, state: Callable[[], AccessState], *, threads: Callable[[int, str], Executor]) -> None:
        self._state = state
        self._threads = threads
        self._executor: Executor | None = None
        self._digest_key = secrets.token_bytes(32)
        self._credentials = LoginCredentials()
        self._right: dict[bytes, bytes] = {}
        """The cache of correct passwords. It maps a keyed digest of user and password to the stored key that
        matched."""
        self._running: dict[tuple[bytes, bytes], asyncio.Future[bool]] = {}
        self._by_address: Counter[str] = Counter()

    def credential(self, user: str, mechanism: ScramMechanism) -> ScramCredential:
        """Return the user's credential for a SCRAM exchange. If there is none, invent one that no password fits."""
        return self._credentials.for_mechanism(self._state(), user, mechanism)

    def checked_credential(self, user: str) -> tuple[ScramMechanism, ScramCredential]:
        """Return the mechanism and the credential against which `check` tests this user's password."""
        return self._credentials.for_password(self._state(), user)

    async def check(self, user: str, password: str, *, address: str) -> bool:
        """Return whether this is the user's password.

        Raises RefusedError (THROTTLING_QUOTA_EXCEEDED) if too many checks wait, in total or from this address.
        """
        digest = self._digest(user, password)
        remembered_key = self._right.get(digest)
        if remembered_key is not None and remembered_key == checked_key(self._state(), user):
            return True
        mechanism, credential = self.checked_credential(user)
        key = digest, credential.stored_key
        if (running := self._running.get(key)) is None:
            self._admit(address)
            check = partial(is_password, credential, mechanism, password)
            running = asyncio.get_running_loop().run_in_executor(self._executor_of_checks(), check)
            self._running[key] = running
            running.add_done_callback(partial(self._on_checked, key, address))
        if running.done():  # newer Pythons return a finished future if the thread was faster than the loop
            await asyncio.sleep(0)  # lets `_on_checked` run before the caller's next check
        # Logins with the same user and password share one check, so a cancelled login must not cancel the check.
        with counted_wait("checks of passwords"):
            return await asyncio.shield(running)

    async def new_credentials(self, password: str, *, iterations: int = MIN_ITERATIONS) -> Credentials:
        """Compute a password's credentials for all SCRAM mechanisms, with a new salt, in the thread of the checks."""
        make = partial(credentials_of, password, salt=secrets.token_bytes(SALT_BYTES), iterations=iterations)
        return await asyncio.get_running_loop().run_in_executor(self._executor_of_checks(), make)

    def close(self) -> None:
        if self._executor is not None:
            self._executor.shutdown(wait=False, cancel_futures=True)

    def _admit(self, address: str) -> None:
        if len(self._running) >= CHECKS_MAX or self._by_address[address] >= CHECKS_PER_ADDRESS_MAX:
            raise RefusedError(ErrorCode.THROTTLING_QUOTA_EXCEEDED, "too many logins at once: try again in a second")
        self._by_address[address] += 1

    def _on_checked(self, key: tuple[bytes, bytes], address: str, check: asyncio.Future[bool]) -> None:
        del self._running[key]
        self._by_address[address] -= 1
        if not self._by_address[address]:
            del self._by_address[address]
        if not check.cancelled() and check.exception() is None and check.result():
            if len(self._right) >= REMEMBERED_MAX:
                self._right.clear()
            digest, stored_key = key
            self._right[digest] = stored_key

    def _executor_of_checks(self) -> Executor:
        if self._executor is None:
            self._executor = self._threads(THREADS, "passwords")
        return self._executor

    def _digest(self, user: str, password: str) -> bytes:
        # The length marks where the name ends, so that no other pair of user and password gives the same text.
        return blake2s(f"{len(user)} {user} {password}".encode(), key=self._digest_key).digest()
