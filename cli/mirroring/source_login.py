"""Reads the TLS settings and the login for the source from a Java client's properties file (`--from-config`).

Key stores and trust stores may be PEM or PKCS12. The format is recognized by the content and not by `ssl.*store.type`,
because Java reads PKCS12 under its default type JKS too. No message contains a password or a key, and no key is written
to a disk unencrypted.
"""

import secrets
import shlex
import ssl
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from cli.client.client_properties import certificates_in, read_authorities
from cli.client.http_client import trusting_context
from cli.client.login import Login, ServerAccess
from cli.terminal.failure import ExitCode, Failure, failing_with
from kraft_log.core.access.client_properties import login_in, login_problem, read_properties
from kraft_log.core.access.secret import Secret
from runtime.tls.contexts import client_context

_PEM: Final = b"-----BEGIN "
_REGISTRY: Final = "schema.registry."
_AUTHORITIES: Final = ("ssl.truststore.location", "ssl.truststore.certificates", "ssl.ca.location", "ssl.ca.pem")
_JAVA_STORES: Final = (b"\xfe\xed\xfe\xed", b"\xce\xce\xce\xce")
"""The first bytes of Java's store formats JKS and JCEKS, which the mirror can't read."""


@dataclass(frozen=True, slots=True)
class SourceLogin:
    tls: ssl.SSLContext | None = None
    mechanism: str | None = None
    user: str = ""
    password: str = field(default="", repr=False)


def read_source_login(path: Path | None) -> SourceLogin:
    """Return the TLS context and login from a properties file, if one is given. Raises Failure for a bad file."""
    if path is None:
        return SourceLogin()
    with failing_with(ExitCode.USAGE):
        found = read_properties(path)
    protocol = found.get("security.protocol", "PLAINTEXT")
    tls = _TlsSettings(path, found).context() if protocol.endswith("SSL") else None
    if not protocol.startswith("SASL"):
        return SourceLogin(tls)
    if problem := login_problem(path, found):
        raise Failure(problem, ExitCode.USAGE)
    user, password = login_in(found)
    return SourceLogin(tls, found["sasl.mechanism"].upper(), user or "", password or "")


def read_registry_access(path: Path | None) -> ServerAccess:
    """Return the login and the trusted certificates for the source's schema registry. Raises Failure for a bad file.

    They are read from the properties file, under the keys that Confluent's clients use.
    """
    if path is None:
        return ServerAccess()
    with failing_with(ExitCode.USAGE):
        found = read_properties(path)
    user, _, password = found.get(f"{_REGISTRY}basic.auth.user.info", found.get("basic.auth.user.info", "")).partition(
        ":"
    )
    login = Login(user, _password=Secret(password)) if user else None
    return ServerAccess(login, authority=_TlsSettings(path, found).authorities(_REGISTRY))


class _TlsSettings:
    def __init__(self, path: Path, found: Mapping[str, str]) -> None:
        self._path = path
        self._found = found

    def context(self) -> ssl.SSLContext:
        context = trusting_context(None, self.authorities())
        if self._found.get("ssl.endpoint.identification.algorithm", "https").lower() in {"", "none"}:
            context.check_hostname = False
        if (key := self._first_set("ssl.keystore.location", "ssl.keystore.key", "ssl.key.location")) is not None:
            self._add_certificate(context, key)
        return context

    def authorities(self, prefix: str = "") -> str | None:
        """Return the certificates to trust as PEM, or None to trust the system's. `prefix` precedes each key's name."""
        key = self._first_set(*(prefix + suffix for suffix in _AUTHORITIES))
        if key is None or self._found[key] == "probe":  # librdkafka's word for those of the system
            return None
        if _PEM not in (content := self._content(key)):
            content = self._unpack(key, content, f"{prefix}ssl.truststore.password", key_password=None)
        certificates = certificates_in(content.decode(errors="replace"))
        try:
            client_context().load_verify_locations(cadata=certificates)
        except (ssl.SSLError, ValueError):
            raise self._refusal(key, "it has no certificate") from None
        return certificates

    def _add_certificate(self, context: ssl.SSLContext, key: str) -> None:
        """Load the client's certificate and private key into `context`. `key` is the setting that names them."""
        content = self._content(key)
        password = secrets.token_hex(32).encode()
        if _PEM in content:
            if chain := self._first_set("ssl.keystore.certificate.chain", "ssl.certificate.location"):
                content += b"\n" + self._content(chain)
            content = self._pack_pem(key, content, password)
        else:
            content = self._unpack(key, content, "ssl.keystore.password", key_password=password)
        # The ssl module takes a key only from a file, so the key was encrypted with a random password above.
        with tempfile.NamedTemporaryFile() as file:
            file.write(content)
            file.flush()
            try:
                context.load_cert_chain(file.name, password=password)
            except ssl.SSLError:
                raise self._refusal(key, "it needs a private key with its certificate") from None

    def _pack_pem(self, key: str, content: bytes, key_password: bytes) -> bytes:
        """Return the private key and certificates of `content` as PEM, with the key encrypted by `key_password`."""
        from cryptography.hazmat.primitives import serialization as formats  # noqa: PLC0415 - slow to import

        given = self._found.get("ssl.key.password", "").encode() if b"ENCRYPTED" in content else None
        try:
            private_key = formats.load_pem_private_key(content, given)
        except (ValueError, TypeError):
            raise self._refusal(key, "it has no private key, or ssl.key.password is wrong") from None
        encryption = formats.BestAvailableEncryption(key_password)
        packed = private_key.private_bytes(formats.Encoding.PEM, formats.PrivateFormat.PKCS8, encryption)
        return packed + certificates_in(content.decode(errors="replace")).encode()

    def _unpack(self, key: str, content: bytes, password_key: str, *, key_password: bytes | None) -> bytes:
        """Convert a PKCS12 store to PEM. `password_key` is the setting that has the store's password.

        The private key is included only if `key_password` is given, and is then encrypted with that password.
        """
        from cryptography.hazmat.primitives import serialization as formats  # noqa: PLC0415 - slow to import
        from cryptography.hazmat.primitives.serialization import pkcs12  # noqa: PLC0415 - as above

        if content.startswith(_JAVA_STORES):
            old = Path(self._found[key])
            new = old.with_suffix(".p12") if old.suffix != ".p12" else old.with_suffix(".pkcs12")
            command = f"-srckeystore {shlex.quote(str(old))} -destkeystore {shlex.quote(str(new))}"
            advice = f"convert it, and name the new file: keytool -importkeystore {command} -deststoretype PKCS12"
            raise self._refusal(key, f"kraft reads PEM and PKCS12, not JKS; {advice}")
        try:
            private_key, own, others = pkcs12.load_key_and_certificates(
                content, self._found.get(password_key, "").encode() or None
            )
        except ValueError:
            raise self._refusal(key, f"it is neither PEM nor PKCS12, or {password_key} is wrong") from None
        parts = [
            certificate.public_bytes(formats.Encoding.PEM) for certificate in (own, *others) if certificate is not None
        ]
        if private_key is not None and key_password is not None:
            encryption = formats.BestAvailableEncryption(key_password)
            parts.append(private_key.private_bytes(formats.Encoding.PEM, formats.PrivateFormat.PKCS8, encryption))
        return b"".join(parts)

    def _first_set(self, *keys: str) -> str | None:
        return next((key for key in keys if self._found.get(key)), None)

    def _content(self, key: str) -> bytes:
        """Return the content of the file that a `*.location` setting names, or the PEM that another setting contains.

        The line breaks of such PEM are restored, because a Java properties file joins the lines of a value.
        """
        value = self._found[key]
        if not key.endswith(".location"):
            return _with_lines(value).encode()
        try:
            return read_authorities(Path(value)) if key.endswith("ssl.ca.location") else Path(value).read_bytes()
        except OSError as error:
            raise self._refusal(key, f"{value}: {error.strerror}") from None

    def _refusal(self, key: str, reason: str) -> Failure:
        return Failure(f"{self._path}: {key}: {reason}", ExitCode.USAGE)


def _with_lines(pem: str) -> str:
    """Return PEM text with its line breaks restored: around each BEGIN or END line, and after every 64 characters."""
    lines = []
    for index, part in enumerate(pem.split("-----")):
        text = "".join(part.split())
        lines += [f"-----{part}-----"] if index % 2 else [text[at : at + 64] for at in range(0, len(text), 64)]
    return "".join(f"{line}\n" for line in lines)
