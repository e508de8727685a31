"""Reads the client properties of Java or librdkafka (`--command-config`): servers, login and the authority to trust."""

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
_OF_LIBRDKAFKA: Final = re.compile(
    r"^[ \t]*(sasl\.username|sasl\.password|ssl\.ca\.location)[ \t]*=(.*)$", re.MULTILINE
)
"""Matches settings that only librdkafka has. They are read literally, because its files have no backslash escapes."""
_CERTIFICATE: Final = re.compile(r"-----BEGIN [A-Z0-9 ]*CERTIFICATE-----[^-]*-----END [A-Z0-9 ]*CERTIFICATE-----")
_SYNONYMS: Final = {"metadata.broker.list": "bootstrap.servers", "sasl.mechanisms": "sasl.mechanism"}
_NEEDED: Final = re.compile(r"\W*(bootstrap[._-]?servers?|security[._-]?protocol)\W*", re.IGNORECASE)
"""Matches `bootstrap.servers` and `security.protocol` and their misspellings, which are refused.

If a misspelled key were ignored, a command would go to another cluster, or would connect without encryption.
"""
_LISTENER_NAME: Final = re.compile(r"(?<![^,])(?!https?:)([\w-]+)://")


@dataclass(frozen=True, slots=True)
class ClientProperties:
    """The settings of a client properties file that the command line uses."""

    security_protocol: str = "PLAINTEXT"
    user: str | None = None
    password: str = field(default="", repr=False)
    authority_file: Path | None = None
    authority: str | None = None
    """The certificates to trust, in PEM, if the properties file contains them instead of a path."""
    bootstrap_servers: str | None = None

    @property
    def is_encrypted(self) -> bool:
        return self.security_protocol.endswith("SSL")


def read_client_properties(path: Path) -> ClientProperties:
    """Read a client properties file.

    Raise Failure if the file is unusable, with a message that reveals none of its secrets.
    """
    found = read_properties(path)
    addresses = ",".join(found.get("bootstrap.servers", "").replace(",", " ").split())
    protocol = security_protocol_in(path, found, addresses=addresses)
    user, password = login_in(path, found) if protocol.startswith("SASL") else (None, "")
    kind = found.get("ssl.truststore.type", "JKS").upper()
    location = found.get("ssl.truststore.location")
    if location and kind != "PEM":
        raise Failure(
            f"{path}: ssl.truststore.type={kind}: kraft reads PEM only: export the certificate with "
            "keytool -exportcert -rfc, and set ssl.truststore.type=PEM",
            ExitCode.USAGE,
        )
    if not location and found.get("ssl.ca.location") != "probe":  # librdkafka's word for those of the system
        location = found.get("ssl.ca.location")
    file = Path(location) if location else None
    authority = found.get("ssl.truststore.certificates") or found.get("ssl.ca.pem")
    servers = _LISTENER_NAME.sub("", addresses) if "bootstrap.servers" in found else None
    return ClientProperties(protocol, user, password, file, authority, servers)


def read_properties(path: Path) -> dict[str, str]:
    """Return all settings of a client properties file. Raise Failure if the file can't be read or parsed."""
    try:
        return _read(path)
    except ConfigError as error:
        raise Failure(str(error), ExitCode.USAGE) from None


def security_protocol_in(path: Path, found: dict[str, str], *, addresses: str = "") -> str:
    """Return `security.protocol` from the settings `found`, or else what addresses like `SSL://host:9093` imply."""
    is_encrypted = any(name.upper().endswith("SSL") for name in _LISTENER_NAME.findall(addresses))
    implied = ("SASL_SSL" if "sasl.mechanism" in found else "SSL") if is_encrypted else "PLAINTEXT"
    protocol = found.get("security.protocol", implied).upper()
    if protocol not in _PROTOCOLS:
        raise Failure(f"{path}: security.protocol={protocol}: expected one of {', '.join(_PROTOCOLS)}", ExitCode.USAGE)
    return protocol


def certificates_in(text: str) -> str:
    """Return only the PEM certificate blocks of the text.

    OpenSSL tolerates a byte-order mark or a non-ASCII comment in a file, but not in certificates given as a string.
    """
    return "".join(f"{block}\n" for block in _CERTIFICATE.findall(text.replace("\r", "")))


def _read(path: Path) -> dict[str, str]:
    text = read_text(path)
    found = {key: value.strip() for key, value in _OF_LIBRDKAFKA.findall(text)}
    for setting in properties_settings(_OF_LIBRDKAFKA.sub("", text), path):
        found[_SYNONYMS.get(setting.key, setting.key)] = setting.value
    for key in found:
        meant = "bootstrap.servers" if "bootstrap" in key.lower() else "security.protocol"
        if _NEEDED.fullmatch(key) and meant not in found:
            raise ConfigError(f"{path}: {key}: expected {meant}, as in kraft client-config --for java or librdkafka")
    return found


def login_in(path: Path, found: dict[str, str]) -> tuple[str, str]:
    """Return the user and password in the settings `found`. Raise Failure if they have no login with a password."""
    mechanism = found.get("sasl.mechanism", "GSSAPI").upper()
    if mechanism not in _MECHANISMS:
        known = ", ".join(_MECHANISMS)
        raise Failure(f"{path}: sasl.mechanism={mechanism}: kraft logs in with a password ({known})", ExitCode.USAGE)
    if "sasl.username" in found and "sasl.jaas.config" not in found:
        if not found["sasl.username"] or "sasl.password" not in found:
            raise Failure(f"{path}: a login needs sasl.username and sasl.password", ExitCode.USAGE)
        return found["sasl.username"], found["sasl.password"]
    parts = {
        name: re.sub(r"\\(.)", r"\1", double or single or plain)
        for name, double, single, plain in _LOGIN.findall(found.get("sasl.jaas.config", ""))
    }
    if not parts.get("username") or "password" not in parts:
        raise Failure(f'{path}: sasl.jaas.config needs username="..." and password="..."', ExitCode.USAGE)
    return parts["username"], parts["password"]
