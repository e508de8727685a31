"""The login of the command line at a server, and the certificate authority that it trusts there.

Invariant: a password is never an argument of a command, and nothing prints it. It is read when the first request needs
it.
"""

import base64
import codecs
import os
from dataclasses import dataclass, field, replace
from pathlib import Path

import click

from broker.configuration.saved_text import BYTE_ORDER_MARK, NotTextError, decode_text
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import Invocation

PASSWORD_VARIABLE = "KRAFT_PASSWORD"  # noqa: S105 - a name, no password


@dataclass(slots=True, eq=False)
class Login:
    """A user and the source of the password."""

    user: str
    password_file: Path | None = None
    may_ask: bool = False
    """Whether to prompt for a password that has no other source."""
    _password: str | None = field(default=None, repr=False)
    _marked_password: str | None = field(default=None, repr=False)

    def read_password(self) -> str:
        """Return the password, reading it at the first call. Raise Failure if no source has a password."""
        if self._password is None:
            read = self._read()
            self._password = read.removeprefix(BYTE_ORDER_MARK)
            self._marked_password = None if read == self._password else read
        return self._password

    def try_with_mark(self) -> bool:
        """Switch to the password with its file's byte-order mark in front, and return whether to retry the login.

        Return False if the file has no such mark, or if that password was already tried. The retry is for users that an
        older release created from such a file, because their password includes the mark.
        """
        if self._marked_password is None:
            return False
        self._password, self._marked_password = self._marked_password, None
        return True

    @property
    def authorization(self) -> str:
        """The value of HTTP's `Authorization` header."""
        return "Basic " + base64.b64encode(f"{self.user}:{self.read_password()}".encode()).decode()

    def _read(self) -> str:
        if self.password_file is not None:
            return read_password_file(self.password_file, keeps_mark=True)
        if (found := os.environ.get(PASSWORD_VARIABLE)) is not None:
            return found
        if not self.may_ask:
            raise Failure(
                f"the password of {self.user} is needed: name its file with --password-file or KRAFT_PASSWORD_FILE, or "
                f"set {PASSWORD_VARIABLE}",
                ExitCode.DENIED,
            )
        return str(click.prompt(f"Password of {self.user}", hide_input=True, err=True))


@dataclass(frozen=True, slots=True)
class ServerAccess:
    """What a connection to a server needs besides its address."""

    login: Login | None = None
    authority_file: Path | None = None
    """The certificate authority to trust. If this and `authority` are None, the system's and SSL_CERT_FILE count."""
    authority: str | None = None
    """The certificate of the authority to trust as PEM text, instead of a file."""
    is_encrypted: bool = False
    """Whether the operator said that the cluster uses TLS."""
    kafka_servers: str | None = None
    """The Kafka listeners that `--command-config` names, from which the HTTP listeners are derived."""


OPEN = ServerAccess()


def read_password_file(path: Path, *, keeps_mark: bool = False) -> str:
    """Return the first line of the file. With `keeps_mark`, a UTF-8 byte-order mark stays in front of the line."""
    try:
        content = path.read_bytes()
        lines = decode_text(content).splitlines()
    except (OSError, NotTextError) as error:
        reason = getattr(error, "strerror", None) or "not a text file in UTF-8"
        raise Failure(f"the password file {path}: {reason}", ExitCode.DENIED) from None
    if not lines or not lines[0]:
        raise Failure(f"the password file {path}: its first line is empty", ExitCode.DENIED)
    return BYTE_ORDER_MARK + lines[0] if keeps_mark and content.startswith(codecs.BOM_UTF8) else lines[0]


def chosen_access(invocation: Invocation) -> ServerAccess:
    """Return the login and authority that follow from `--user`, `--password-file` and `--command-config`."""
    access = OPEN
    if invocation.command_config is not None:
        access = _configured(Path(invocation.command_config))
    if invocation.user is not None:
        file = invocation.password_file
        return replace(
            access, login=Login(invocation.user, None if file is None else Path(file), invocation.may_prompt)
        )
    if "password_file" in invocation.typed:
        raise Failure("--password-file needs --user", ExitCode.USAGE)
    return access


def _configured(path: Path) -> ServerAccess:
    from cli.client.client_properties import read_client_properties  # noqa: PLC0415 - slow to import, rarely needed

    found = read_client_properties(path)
    login = None if found.user is None else Login(found.user, _password=found.password)
    return ServerAccess(login, found.authority_file, found.authority, found.is_encrypted, found.bootstrap_servers)
