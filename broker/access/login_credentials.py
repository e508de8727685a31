"""Finds the credential for a login, and invents one for an unknown user, so that no answer shows which users exist.

An invented credential has the salt length and iterations that most real credentials have. It is the same on all nodes
and after restarts, because it is computed from the user's name and the secret of the cluster. No password fits it. It
is computed for existing users too, so that an answer for them takes no less time.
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
        """Return the user's credential for a SCRAM mechanism. If there is none, invent one that no password fits."""
        unknown = _unknown_user(state, user, self._usual_form(state, mechanism))
        return state.users.get(user, {}).get(mechanism, unknown)

    def for_password(self, state: AccessState, user: str) -> tuple[ScramMechanism, ScramCredential]:
        """Return the mechanism and the credential to check a plain password against, invented for an unknown user."""
        form = self._usual_form(state, None)
        unknown = _unknown_user(state, user, form)
        if (credentials := state.users.get(user)) is None:
            return form.mechanism, unknown
        mechanism = _checked_mechanism(credentials)
        return mechanism, credentials[mechanism]

    def _usual_form(self, state: AccessState, mechanism: ScramMechanism | None) -> _Form:
        """Return the salt length and iterations that most users have for a mechanism.

        If `mechanism` is None, this compares the credentials against which plain passwords are checked.
        """
        if self._users is not state.users:
            self._users = state.users
            self._usual = {}
        if (form := self._usual.get(mechanism)) is None:
            form = self._usual[mechanism] = _most_frequent(state.users, mechanism)
        return form


def checked_key(state: AccessState, user: str) -> bytes | None:
    """Return the stored key that checks the user's plain password, or None if there is no such user.

    The time of this call shows whether the user exists, so call it only for a password that was once correct.
    """
    credentials = state.users.get(user)
    return None if credentials is None else credentials[_checked_mechanism(credentials)].stored_key


def _checked_mechanism(credentials: Credentials) -> ScramMechanism:
    """Return the mechanism whose credential checks a user's plain password: SHA-256 if the user has it."""
    return min(credentials)


def _most_frequent(users: Users, mechanism: ScramMechanism | None) -> _Form:
    forms: Counter[_Form] = Counter()
    for credentials in islice(users.values(), USERS_COMPARED_MAX):
        checked_mechanism = _checked_mechanism(credentials) if mechanism is None else mechanism
        if (credential := credentials.get(checked_mechanism)) is not None:
            forms[_Form(checked_mechanism, len(credential.salt), credential.iterations)] += 1
    return max(forms, key=lambda form: (forms[form], form), default=_Form(mechanism or ScramMechanism.SHA_256))


def _unknown_user(state: AccessState, user: str, form: _Form) -> ScramCredential:
    return _without_password(hmac.digest(state.secret, f"{form.mechanism} {user}".encode(), "sha512"), form)


@functools.lru_cache(maxsize=REMEMBERED_MAX)
def _without_password(seed: bytes, form: _Form) -> ScramCredential:
    salt = derived_salt(seed, "salt", length=form.salt_length)
    key = hmac.digest(seed, b"no password", form.mechanism.hash_name)
    return ScramCredential(salt=salt, iterations=form.iterations, stored_key=key, server_key=key)
