"""Reads a client's settings for Java, librdkafka or kafka-python: servers, login and the authority to trust.

A file that can't be used raises ValueError, with a message that reveals none of its secrets.

Invariant (N2): a mistake in `security.protocol` never means plain text.
"""

import difflib
import json
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from kraft_log.core.access.properties import parse_properties, read_text, refuse, unescaped
from kraft_log.core.access.secret import Secret

_PROTOCOLS: Final = ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")
_MECHANISMS: Final = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512")
_LOGIN: Final = re.compile(r"""\b(username|password)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|'((?:[^'\\]|\\.)*)'|([^\s;"']+))""")
_OF_LIBRDKAFKA: Final = re.compile(
    r"^[ \t]*(sasl\.username|sasl\.password|ssl\.ca\.location)[ \t]*=(.*)$", re.MULTILINE
)
"""Matches settings that only librdkafka has. They are read literally, because its files have no backslash escapes."""
_OF_PYTHON: Final = re.compile(r'^[ \t]*([a-z]+_\w+)[ \t]*=[ \t]*(".*"),?[ \t]*$', re.MULTILINE)
"""Matches a keyword argument of kafka-python."""
_BRACKETS: Final = re.compile(r"^[ \t]*(\[[\w.-]+\]|[\w.]*[(){}],?)[ \t]*$", re.MULTILINE)
"""Matches the heading of an INI file, and the lines around the arguments of a call."""
_SYNONYMS: Final = {
    "metadata.broker.list": "bootstrap.servers",
    "sasl.mechanisms": "sasl.mechanism",
    "sasl.plain.username": "sasl.username",
    "sasl.plain.password": "sasl.password",
    "ssl.cafile": "ssl.ca.location",
}
_SERVERS_KEY: Final = re.compile(r"\W*bootstrap[._-]?servers?\W*", re.IGNORECASE)
"""Matches misspellings of `bootstrap.servers`. If one went unnoticed, a client would go to another cluster."""
_SECRET_KEY: Final = re.compile(r".*(password|secret|jaas\.config|user\.info|\.key|key\.pem)")
_AS_IN_CLIENT_CONFIG: Final = "as in kraft client-config --for java or librdkafka"
_LISTENER_NAME: Final = re.compile(r"(?<![^,])(?!https?:)([\w-]+)://")


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientProperties:
    """The settings of a client's file that Kraft uses.

    A problem is an error only for a caller that needs that part of the file, and has no login or authority of its own.
    """

    bootstrap_servers: str | None = None
    security_protocol: str | None = None
    user: str | None = None
    password: Secret | None = None
    password_file: str | None = None
    login_problem: str | None = None
    authority_file: Path | None = None
    authority: str | None = None
    """The certificates to trust, in PEM, if the file contains them instead of a path."""
    authority_problem: str | None = None

    @property
    def is_encrypted(self) -> bool:
        return (self.security_protocol or "").endswith("SSL")

    @property
    def chooses_plaintext(self) -> bool:
        return (self.security_protocol or "").endswith("PLAINTEXT")


def read_client_properties(path: Path, on_flaw: Callable[[str], None] = refuse) -> ClientProperties:
    """Read the file. `on_flaw` is called with each mistake after which the rest can still be read."""
    found = read_properties(path, on_flaw)
    addresses = ",".join(found.get("bootstrap.servers", "").replace(",", " ").split())
    protocol = found.get("security.protocol")
    user, password = login_in(found)
    is_incomplete = user is None or password is None
    wants_login = user is not None or (protocol or "").startswith("SASL")
    if found.get("ssl.ca.location") and _truststore_problem(path, found):  # a file for both Java and librdkafka
        del found["ssl.truststore.location"]
    location = found.get("ssl.truststore.location")
    if not location and found.get("ssl.ca.location") != "probe":  # librdkafka's word for those of the system
        location = found.get("ssl.ca.location")
    return ClientProperties(
        bootstrap_servers=_LISTENER_NAME.sub("", addresses) if "bootstrap.servers" in found else None,
        security_protocol=protocol,
        user=user,
        password=password,
        password_file=found.get("sasl.password.file"),
        login_problem=login_problem(path, found, "PLAIN" if user else "GSSAPI")
        if wants_login and is_incomplete
        else None,
        authority_file=Path(location) if location else None,
        authority=found.get("ssl.truststore.certificates") or found.get("ssl.ca.pem"),
        authority_problem=_truststore_problem(path, found),
    )


def read_properties(path: Path, on_flaw: Callable[[str], None] = refuse) -> dict[str, str]:
    """Return all settings of a client's file. Where the libraries' names differ, a setting has that of librdkafka.

    `security.protocol` is either missing or one of Kafka's four protocols, in capitals.
    """
    text = read_text(path)
    written = {}
    lines = {}
    for syntax in (_OF_LIBRDKAFKA, _OF_PYTHON):
        for match in syntax.finditer(text):
            key = match[1].replace("_", ".")
            line = text.count("\n", 0, match.start()) + 1
            try:
                written[key] = json.loads(match[2]) if syntax is _OF_PYTHON else match[2].strip()
                lines[key] = line
            except ValueError:
                raise ValueError(f"{path}: {match[1]}: expected one text in double quotes") from None
    for other_syntax in (_OF_LIBRDKAFKA, _OF_PYTHON, _BRACKETS):
        text = other_syntax.sub("", text)
    for setting in parse_properties(text, path, on_flaw):
        written[setting.key] = setting.value
        lines[setting.key] = setting.line
    found = {
        _SYNONYMS.get(key, key): Secret(value) if _SECRET_KEY.fullmatch(key) else value
        for key, value in written.items()
    }

    def on_flaw_at(key: str, problem: str) -> None:
        on_flaw(f"{path}, line {lines[key]}: {key}{problem}")

    if "bootstrap.servers" not in found:
        for key in filter(_SERVERS_KEY.fullmatch, found):
            on_flaw_at(key, f": expected bootstrap.servers, {_AS_IN_CLIENT_CONFIG}")
    if (protocol := _choose_protocol(found, on_flaw_at)) is not None:
        found["security.protocol"] = protocol
    return found


def _choose_protocol(found: Mapping[str, str], on_flaw: Callable[[str, str], None]) -> str | None:
    """Return the protocol that the settings name, or one with TLS if anything suggests TLS, or else None.

    `on_flaw` gets the key of a mistake, and the text that follows that key in the message.
    """
    encrypted = "SASL_SSL" if any(key.startswith("sasl") for key in found) else "SSL"
    if (value := found.get("security.protocol")) is not None:
        if value.upper() in _PROTOCOLS:
            return value.upper()
        # A lost line break may have joined a password to the value.
        shown = re.sub(r"(?s)[\s=:,;].*", " ...", value)
        on_flaw("security.protocol", f"={shown}: expected one of {', '.join(_PROTOCOLS)}, with no quotes or comment")
        return encrypted
    misspelt = [key for key in found if difflib.get_close_matches(key.lower(), ["security.protocol"], cutoff=0.85)]
    for key in misspelt:
        on_flaw(key, f": expected security.protocol, {_AS_IN_CLIENT_CONFIG}")
    suggests_tls = (
        any("PLAINTEXT" not in found[key].upper() for key in misspelt)
        or any(value and key.startswith(("ssl.", "ssl_")) for key, value in found.items())
        or "SSL://" in found.get("bootstrap.servers", "").upper()
    )
    return encrypted if suggests_tls else None


def login_in(found: Mapping[str, str]) -> tuple[str | None, Secret | None]:
    """Return the user and the password, as far as the settings have them."""
    parts = {
        name: unescaped(double or single or plain)
        for name, double, single, plain in _LOGIN.findall(found.get("sasl.jaas.config", ""))
    }
    user = parts.get("username") or found.get("sasl.username") or None
    password = parts.get("password", found.get("sasl.password"))
    return user, None if password is None else Secret(password)


def login_problem(path: Path, found: Mapping[str, str], default_mechanism: str = "GSSAPI") -> str | None:
    """Return why the settings are no whole login with a password, or None if they are."""
    mechanism = found.get("sasl.mechanism", default_mechanism).upper()
    if mechanism not in _MECHANISMS:
        return f"{path}: sasl.mechanism={mechanism}: kraft reads only a password from it ({', '.join(_MECHANISMS)})"
    if None not in login_in(found):
        return None
    if "sasl.username" in found and "sasl.jaas.config" not in found:
        return f"{path}: a login needs sasl.username and sasl.password"
    return f'{path}: sasl.jaas.config needs username="..." and password="..."'


def _truststore_problem(path: Path, found: Mapping[str, str]) -> str | None:
    kind = found.get("ssl.truststore.type", "JKS").upper()
    location = found.get("ssl.truststore.location")
    if not location or kind == "PEM" or _is_pem(Path(location)):
        return None
    return (
        f"{path}: ssl.truststore.type={kind}: kraft reads PEM only: export the certificate with "
        "keytool -exportcert -rfc, and set ssl.truststore.type=PEM"
    )


def _is_pem(path: Path) -> bool:
    try:
        return b"-----BEGIN " in path.read_bytes()
    except OSError:
        return False
