"""Reads Kafka's client properties (`--command-config`): the user, the password and the authority to trust."""

import re
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from broker.configuration.config_file import properties_settings, read_text
from broker.configuration.config_values import ConfigError
from cli.terminal.failure import ExitCode, Failure

_PROTOCOLS: Final = ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")
_MECHANISMS: Final = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
_LOGIN: Final = re.compile(r"""\b(username|password)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|([^\s;"']+))""")


@dataclass(frozen=True, slots=True)
class ClientProperties:
    """What a file has of the settings that matter here."""

    security_protocol: str = "PLAINTEXT"
    user: str | None = None
    password: str = field(default="", repr=False)
    authority_file: Path | None = None
    authority: str | None = None
    """Certificates in PEM, in the file itself."""
    bootstrap_servers: str | None = None

    @property
    def is_encrypted(self) -> bool:
        return self.security_protocol.endswith("SSL")


def read_client_properties(path: Path) -> ClientProperties:
    """Read the file; raises Failure for one that can't be used, without its content."""
    try:
        found = {setting.key: setting.value for setting in properties_settings(read_text(path), path)}
    except ConfigError as error:
        raise Failure(str(error), ExitCode.USAGE) from None
    protocol = found.get("security.protocol", "PLAINTEXT").upper()
    if protocol not in _PROTOCOLS:
        raise Failure(f"{path}: security.protocol={protocol}: expected one of {', '.join(_PROTOCOLS)}", ExitCode.USAGE)
    user, password = _login(path, found) if protocol.startswith("SASL") else (None, "")
    kind = found.get("ssl.truststore.type", "JKS").upper()
    location = found.get("ssl.truststore.location")
    if location and kind != "PEM":
        raise Failure(
            f"{path}: ssl.truststore.type={kind}: kraft reads PEM only: export the certificate with "
            "keytool -exportcert -rfc, and set ssl.truststore.type=PEM",
            ExitCode.USAGE,
        )
    file = Path(location) if location else None
    authority = found.get("ssl.truststore.certificates")
    return ClientProperties(protocol, user, password, file, authority, found.get("bootstrap.servers"))


def _login(path: Path, found: dict[str, str]) -> tuple[str, str]:
    mechanism = found.get("sasl.mechanism", "GSSAPI")
    if mechanism not in _MECHANISMS:
        known = ", ".join(_MECHANISMS)
        raise Failure(f"{path}: sasl.mechanism={mechanism}: kraft logs in with a password ({known})", ExitCode.USAGE)
    parts = {
        name: re.sub(r"\\(.)", r"\1", double or single or plain)
        for name, double, single, plain in _LOGIN.findall(found.get("sasl.jaas.config", ""))
    }
    if not parts.get("username") or "password" not in parts:
        raise Failure(f'{path}: sasl.jaas.config needs username="..." and password="..."', ExitCode.USAGE)
    return parts["username"], parts["password"]
