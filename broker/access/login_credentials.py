"""Credentials for a login, also for users that do not exist, so that no answer shows whether one does.

An unknown user's credential has the salt length and iterations that most real ones have, and is the same on all nodes
and after restarts: it is computed from the name and the secret of the cluster. No password fits it. It is computed for
existing users too, so that an answer for them takes no less time.
"""

import functools
import hmac
from collections import Counter
from itertools import islice
from typing import Final, NamedTuple

from metadata.access.access_state import AccessState
from metadata.access.credentials import MIN_ITERATIONS, Credentials, ScramCredential, ScramMechanism, Users
from metadata.access.scram import SALT_CHARACTERS, derived_salt

USERS_COMPARED_MAX: Final = 100
REMEMBERED_MAX: Final = 1_000


class _Form(NamedTuple):
    mechanism: ScramMechanism
    salt_length: int = SALT_CHARACTERS
    iterations: int = MIN_ITERATIONS


class LoginCredentials:
    """The credentials to check logins against."""

    def __init__(self) -> None:
        self._users: Users | None = None
        self._usual: dict[ScramMechanism | None, _Form] = {}

    def for_mechanism(self, state: AccessState, user: str, mechanism: ScramMechanism) -> ScramCredential:
        """The user's credential for one mechanism."""
        unknown = _unknown_user(state, user, self._usual_form(state, mechanism))
        return state.users.get(user, {}).get(mechanism, unknown)

    def for_password(self, state: AccessState, user: str) -> tuple[ScramMechanism, ScramCredential]:
        """The credential to check the user's password against, and its mechanism."""
        form = self._usual_form(state, None)
        unknown = _unknown_user(state, user, form)
        if (credentials := state.users.get(user)) is None:
            return form.mechanism, unknown
        mechanism = _checked_mechanism(credentials)
        return mechanism, credentials[mechanism]

    def _usual_form(self, state: AccessState, mechanism: ScramMechanism | None) -> _Form:
        """Return the most frequent salt length and iterations of a mechanism, or for None of those for passwords."""
        if self._users is not state.users:
            self._users = state.users
            self._usual = {}
        if (form := self._usual.get(mechanism)) is None:
            form = self._usual[mechanism] = _most_frequent(state.users, mechanism)
        return form


def _checked_mechanism(credentials: Credentials) -> ScramMechanism:
    return min(credentials)


def _most_frequent(users: Users, mechanism: ScramMechanism | None) -> _Form:
    forms: Counter[_Form] = Counter()
    for credentials in islice(users.values(), USERS_COMPARED_MAX):
        one = _checked_mechanism(credentials) if mechanism is None else mechanism
        if (credential := credentials.get(one)) is not None:
            forms[_Form(one, len(credential.salt), credential.iterations)] += 1
    return max(forms, key=lambda form: (forms[form], form), default=_Form(mechanism or ScramMechanism.SHA_256))


def _unknown_user(state: AccessState, user: str, form: _Form) -> ScramCredential:
    return _without_password(hmac.digest(state.secret, f"{form.mechanism} {user}".encode(), "sha512"), form)


@functools.lru_cache(maxsize=REMEMBERED_MAX)
def _without_password(seed: bytes, form: _Form) -> ScramCredential:
    salt = derived_salt(seed, "salt", length=form.salt_length)
    key = hmac.digest(seed, b"no password", form.mechanism.hash_name)
    return ScramCredential(salt=salt, iterations=form.iterations, stored_key=key, server_key=key)
