"""Formats the settings with which an application reaches a cluster, in the syntax of the application's client library.

The module is pure. Each function in `LANGUAGES` turns a `Connection` into `key=value` lines that are ready to paste.
"""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final

SCRAM_MODULE: Final = "org.apache.kafka.common.security.scram.ScramLoginModule"
PLAIN_MODULE: Final = "org.apache.kafka.common.security.plain.PlainLoginModule"
PLACEHOLDER: Final = "PASSWORD"


@dataclass(frozen=True, slots=True, kw_only=True)
class Connection:
    """How to reach a cluster."""

    bootstrap_servers: str
    security_protocol: str = "PLAINTEXT"
    mechanism: str | None = None
    """The SASL mechanism of the login, or None if clients need no login."""
    user: str | None = None
    password: str = field(default=PLACEHOLDER, repr=False)
    authority_file: str | None = None
    """The path at which the client finds the authority's certificate. None if the client needs no such file."""
    authority: str | None = None
    """The authority's certificate as PEM text, for clients that accept it without a file."""


def java(at: Connection) -> list[str]:
    """Return the lines of a client properties file for Kafka's Java client and tools."""
    found = {"bootstrap.servers": at.bootstrap_servers, "security.protocol": at.security_protocol}
    if at.mechanism is not None:
        module = PLAIN_MODULE if at.mechanism == "PLAIN" else SCRAM_MODULE
        login = f"username={_quoted(at.user or '')} password={_quoted(at.password)}"
        found |= {"sasl.mechanism": at.mechanism, "sasl.jaas.config": f"{module} required {login};"}
    if at.authority is not None:
        found |= {"ssl.truststore.type": "PEM", "ssl.truststore.certificates": at.authority.strip()}
    elif at.authority_file is not None:
        found |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": at.authority_file}
    return [f"{key}={_java_value(value)}" for key, value in found.items()]


def librdkafka(at: Connection) -> list[str]:
    """Return the lines of a properties file for librdkafka and the libraries built on it."""
    found = {"bootstrap.servers": at.bootstrap_servers, "security.protocol": at.security_protocol}
    if at.mechanism is not None:
        found |= {"sasl.mechanism": at.mechanism, "sasl.username": at.user or "", "sasl.password": at.password}
    if at.authority_file is not None:
        found["ssl.ca.location"] = at.authority_file
    return [f"{key}={value}" for key, value in found.items()]


def python(at: Connection) -> list[str]:
    """Return the keyword arguments for kafka-python's `KafkaProducer` and `KafkaConsumer`, one on each line."""
    found = {"bootstrap_servers": at.bootstrap_servers, "security_protocol": at.security_protocol}
    if at.mechanism is not None:
        found["sasl_mechanism"] = at.mechanism
        found |= {"sasl_plain_username": at.user or "", "sasl_plain_password": at.password}
    if at.authority_file is not None:
        found["ssl_cafile"] = at.authority_file
    return [f"{key}={_quoted(value)}," for key, value in found.items()]


def curl(at: Connection) -> list[str]:
    """Return the lines of a configuration file for `curl -K`."""
    found = {}
    if at.user is not None:
        found["user"] = f"{at.user}:{at.password}"
    if at.authority_file is not None:
        found["cacert"] = at.authority_file
    return [f"{key}={_quoted(value)}" for key, value in found.items()]


LANGUAGES: Final[Mapping[str, Callable[[Connection], list[str]]]] = {
    "java": java,
    "librdkafka": librdkafka,
    "python": python,
    "curl": curl,
}


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)


def _java_value(text: str) -> str:
    """Escape a value for a Java properties file, which is read as Latin-1 and uses the backslash for escapes."""
    escaped = text.replace("\\", "\\\\").replace("\n", "\\n")
    units = escaped.encode("utf-16-be")
    codes = (int.from_bytes(units[at : at + 2]) for at in range(0, len(units), 2))
    return "".join(chr(code) if code < 127 else f"\\u{code:04x}" for code in codes)
