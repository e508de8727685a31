"""The login of the command line at a server, and the certificate authority that it trusts there.

Invariant: a password or token is never an argument of a command, and nothing prints it. It is read when the first
request needs it, and a password's file again after a 401.
"""

import base64
import os
from dataclasses import dataclass, replace
from pathlib import Path

import click

from cli.terminal.failure import ExitCode, Failure, failing_with
from cli.terminal.invocation import Invocation
from kraft_log.core.access.passwords import Password
from kraft_log.core.access.saved_text import BYTE_ORDER_MARK
from kraft_log.core.access.search import PASSWORD_VARIABLE, LoginSource, choose_login, read_password
from kraft_log.core.access.secret import Secret
from kraft_log.core.access.tokens import TokenFile


@dataclass(slots=True, eq=False)
class Login:
    """A user and the source of the password."""

    user: str
    password_file: Path | None = None
    may_ask: bool = False
    """Whether to prompt for a password that has no other source."""
    _password: Secret | None = None
    """The password, if a client's file has given it."""
    _found: Password | None = None
    _marked_password: Secret | None = None

    def find_password(self) -> Password:
        """Return the password, reading it at the first call. Raise Failure if no source has a password."""
        if self._found is None and self._password is not None:
            self._found = Password(self._password)
        elif self._found is None:
            read = self._read()
            self._found = Password(read.removeprefix(BYTE_ORDER_MARK), self.password_file)
            self._marked_password = None if read == self._found.text else read
        return self._found

    def read_password(self) -> Secret:
        """Return the present text of that password."""
        return self.find_password().text

    def try_with_mark(self) -> bool:
        """Switch to the password with its file's byte-order mark in front, and return whether to retry the login.

        Return False if the file has no such mark, or if that password was already tried. The retry is for users that an
        older release created from such a file, because their password includes the mark.
        """
        if self._marked_password is None:
            return False
        self.find_password().text, self._marked_password = self._marked_password, None
        return True

    @property
    def authorization(self) -> Secret:
        """The value of HTTP's `Authorization` header."""
        return Secret("Basic " + base64.b64encode(f"{self.user}:{self.read_password()}".encode()).decode())

    @property
    def lacks_password(self) -> bool:
        return self._password is None and not (self.password_file or self.may_ask or PASSWORD_VARIABLE in os.environ)

    def _read(self) -> Secret:
        with failing_with(ExitCode.DENIED):
            if (found := read_password(self.password_file, os.environ)) is not None:
                return found
        if not self.may_ask:
            raise Failure(
                f"the password of {self.user} is needed: name its file with --password-file or KRAFT_PASSWORD_FILE, or "
                f"set {PASSWORD_VARIABLE}",
                ExitCode.DENIED,
            )
        return Secret(click.prompt(f"Password of {self.user}", hide_input=True, err=True))


@dataclass(frozen=True, slots=True)
class TokenLogin:
    """A login with the token that a file has at the time of each request."""

    file: TokenFile
    user: str = "the token's user"
    """The user in messages. Only the nodes know which claim of a token has the name."""

    def read_token(self) -> str:
        with failing_with(ExitCode.DENIED):
            return self.file.read()

    @property
    def authorization(self) -> Secret:
        return Secret(f"Bearer {self.read_token()}")


@dataclass(frozen=True, slots=True)
class ServerAccess:
    """What a connection to a server needs besides its address."""

    login: Login | TokenLogin | None = None
    authority_file: Path | None = None
    """The certificate authority to trust. If this and `authority` are None, the system's and SSL_CERT_FILE count."""
    authority: str | None = None
    """The certificate of the authority to trust as PEM text, instead of a file."""
    is_encrypted: bool = False
    """Whether the operator said that the cluster uses TLS."""
    kafka_servers: str | None = None
    """The Kafka listeners that `--command-config` names, from which the HTTP listeners are derived."""
    chooses_plaintext: bool = False
    """Whether `--command-config` names a protocol without TLS."""


OPEN = ServerAccess()


def read_password_file(path: Path) -> Secret:
    """Return the first line of the file, or raise Failure."""
    return Login("", path).read_password()


def chosen_access(invocation: Invocation) -> ServerAccess:
    """Return the login and authority that follow from the options for logins and from `--command-config`."""
    given = _given_login(invocation)
    file = None
    access = OPEN
    if invocation.command_config is not None:
        from cli.client.client_properties import read_client_properties  # noqa: PLC0415 - slow to import, rarely needed

        file = read_client_properties(Path(invocation.command_config))
        if file.authority_problem is not None:
            raise Failure(file.authority_problem, ExitCode.USAGE)
        access = ServerAccess(
            None, file.authority_file, file.authority, file.is_encrypted, file.bootstrap_servers, file.chooses_plaintext
        )
        if file.security_protocol in ("PLAINTEXT", "SSL"):  # Kafka's tools ignore the login of such a file too
            file = None
        elif file.user and "command_config" in invocation.typed:
            _refuse_other_login(invocation, given, file.user)
    with failing_with(ExitCode.USAGE):
        found = choose_login(given, file, os.environ) or LoginSource()
    if "password_file" in invocation.typed and not found.password_file:
        raise Failure("--password-file needs --user", ExitCode.USAGE)
    if found.token_file:
        return replace(access, login=TokenLogin(TokenFile(found.token_file)))
    if not found.user:
        return access
    password_file = Path(found.password_file) if found.password_file else None
    return replace(access, login=Login(found.user, password_file, invocation.may_prompt, found.password))


def _refuse_other_login(invocation: Invocation, given: LoginSource, user_in_file: str) -> None:
    """Raise Failure if a variable would replace the login in a typed `--command-config`."""
    is_replaced = given.user != user_in_file if given.user else bool(given.token_file)
    if is_replaced and invocation.typed.isdisjoint({"user", "token_file"}):
        variable = "KRAFT_USER" if given.user else "KRAFT_TOKEN_FILE"
        problem = f"--command-config logs in as {user_in_file}, but {variable} names another login"
        raise Failure(f"{problem}: unset it, or choose with --user or --token-file", ExitCode.USAGE)


def _given_login(invocation: Invocation) -> LoginSource:
    """Return the login that the options and their variables name. A typed `--token-file` goes before KRAFT_USER."""
    if {"user", "token_file"} <= invocation.typed:
        raise Failure("--user and --token-file can't be combined", ExitCode.USAGE)
    user = None if "token_file" in invocation.typed else invocation.user
    return LoginSource(user=user, password_file=invocation.password_file, token_file=invocation.token_file)
