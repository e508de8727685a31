"""Parsers for the values of settings.

A parser returns the value or raises a ValueError whose text completes "expected ..."; `config.py` adds key, value and
source.
"""

import ipaddress
import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Final
from urllib.parse import quote, unquote_to_bytes, urlsplit

_LISTENER: Final = re.compile(r"(?P<name>[A-Za-z][A-Za-z0-9_-]*)://(?P<host>\[[^\]]*\]|[^:/\[\]]*):(?P<port>\d{1,5})/?")
_VOTER: Final = re.compile(r"(?P<id>\d{1,9})@(?P<host>\[[^\]]+\]|[^:/@\[\]]+):(?P<port>\d{1,5})")
_ENDPOINT: Final = re.compile(r"(?P<host>\[[^\]]*\]|[^:/@\[\]]*):(?P<port>\d{1,5})")

_WITH_LOGIN: Final = re.compile(r"(?P<scheme>\w+://)(?P<user>[^:/]*)(?::(?P<password>.*))?@(?P<place>[^@]*)")
_AT_IN_PATH: Final = re.compile(r"\w+://([^/]*@)?[^:/@]+(:\d+)?/.*@[\w-]*(/[^@]*)?")
"""Matches a URL whose last `@` belongs to its path, and so does not end a password."""
_ORIGIN: Final = re.compile(r"https?://(?:[a-z0-9_.-]{1,253}|\[[0-9a-f:]+\])(?::[0-9]{1,5})?")
_HOST_NAME: Final = re.compile(r"[a-z0-9_.-]{1,253}")


class ConfigError(Exception):
    """A node can't start with this setting, configuration file or data directory. The one-line message says the fix."""


@dataclass(frozen=True, slots=True)
class Listener:
    """An address to listen on. An empty host means all addresses.

    `name` is the scheme of an HTTP listener (`http`, `https`), or the name of a Kafka listener.
    """

    name: str
    host: str
    port: int
    tls: bool = False

    @property
    def is_loopback(self) -> bool:
        """Whether only this machine can reach it."""
        return is_loopback(self.host)

    def renamed(self, name: str) -> "Listener":
        return replace(self, name=name)

    def with_tls(self, *, tls: bool) -> "Listener":
        return replace(self, tls=tls)

    def __str__(self) -> str:
        return f"{self.name}://{format_endpoint(self.host, self.port)}"


def is_loopback(host: str) -> bool:
    """Whether the host is `localhost` or a loopback address; names are not looked up."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def format_endpoint(host: str, port: int) -> str:
    """`host:port`, with an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


@dataclass(frozen=True, slots=True)
class Integer:
    """A parser for an integer from `minimum` to `maximum`, both included.

    A positive value is multiplied by `factor`, for example to turn hours into milliseconds.
    """

    minimum: int
    maximum: int
    factor: int = 1

    def __call__(self, text: str) -> int:
        if re.fullmatch(r"[+-]?\d{1,19}", text) and self.minimum <= (number := int(text)) <= self.maximum:
            return number * self.factor if number > 0 else number
        raise ValueError(f"a whole number from {self.minimum} to {self.maximum}")


def boolean(text: str) -> bool:
    """Parse `true` or `false`, in any case."""
    match text.lower():
        case "true":
            return True
        case "false":
            return False
    raise ValueError("true or false")


def choice(*allowed: str) -> Callable[[str], str]:
    """A parser for one of these words."""

    def parse(text: str) -> str:
        if text in allowed:
            return text
        raise ValueError("one of " + ", ".join(allowed))

    return parse


def choices(*allowed: str) -> Callable[[str], str]:
    """A parser for a comma-separated list of these words; returns the text."""

    def parse(text: str) -> str:
        if (items := split_list(text)) and all(item in allowed for item in items):
            return ",".join(items)
        raise ValueError("a comma-separated list of " + ", ".join(allowed))

    return parse


def word(text: str) -> str:
    """Parse any text that is not empty."""
    if text:
        return text
    raise ValueError("a value; it is empty")


def split_list(text: str) -> list[str]:
    """The items of a comma-separated list, stripped."""
    return [item.strip() for item in text.split(",") if item.strip()]


def split_texts(text: str) -> tuple[str, ...]:
    """Return the items of a comma-separated list as a tuple, which a frozen configuration can hold."""
    return tuple(split_list(text))


def listeners(*schemes: str) -> Callable[[str], tuple[Listener, ...]]:
    """Return a parser for a list of `NAME://host:port`.

    If `schemes` are given, only these names are allowed, and they are returned in lower case.
    """
    example = f"{schemes[0]}://127.0.0.1:8082" if schemes else "PLAINTEXT://127.0.0.1:9092"

    def parse(text: str) -> tuple[Listener, ...]:
        found: list[Listener] = []
        for item in split_list(text):
            match = _LISTENER.fullmatch(item)
            name = match["name"] if match else ""
            if schemes:
                name = name.lower()
            if match is None or int(match["port"]) > 65535 or (schemes and name not in schemes):
                raise ValueError(f"{' or '.join(f'{s}://host:port' for s in schemes or ('NAME',))}, such as {example}")
            found.append(Listener(name, match["host"].strip("[]"), int(match["port"]), tls=name == "https"))
        if not found:
            raise ValueError(f"at least one listener, such as {example}")
        return tuple(found)

    return parse


def listener_protocols(text: str) -> dict[str, str]:
    """Parse Kafka's `listener.security.protocol.map`: `NAME:PROTOCOL,...`; returns both in capitals."""
    found: dict[str, str] = {}
    for item in split_list(text):
        name, colon, protocol = (part.strip().upper() for part in item.partition(":"))
        if not colon or not name or protocol not in ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"):
            raise ValueError(
                "NAME:PROTOCOL for each name, such as CLIENTS:SASL_SSL,BROKERS:SSL; the others are PLAINTEXT and "
                "SASL_PLAINTEXT"
            )
        if name in found:
            raise ValueError(f"each name once; {name} occurs twice")
        found[name] = protocol
    return found


def endpoint(text: str) -> tuple[str, int]:
    """Parse `host:port`, optionally with `peer://` before it; no host means all addresses."""
    match = _ENDPOINT.fullmatch(text.removeprefix("peer://"))
    if match is None or int(match["port"]) > 65535:
        raise ValueError("host:port, such as 127.0.0.1:9093")
    return match["host"].strip("[]"), int(match["port"])


def voters(text: str) -> dict[int, tuple[str, int]]:
    """Parse Kafka's `controller.quorum.voters`: 1, 3 or 5 times `id@host:port`, each id and address once."""
    found: dict[int, tuple[str, int]] = {}
    for item in split_list(text):
        match = _VOTER.fullmatch(item)
        if match is None or not 0 < int(match["port"]) <= 65535:
            raise ValueError(f"id@host:port for each voter, such as 1@127.0.0.1:9093; this one is not: {item}")
        node_id = int(match["id"])
        if node_id in found:
            raise ValueError(f"each voter once; id {node_id} occurs twice")
        found[node_id] = (match["host"].strip("[]"), int(match["port"]))
    if len(set(found.values())) != len(found):
        raise ValueError("an address of its own for each voter; two share one")
    if len(found) not in (1, 3, 5):
        raise ValueError(f"1, 3 or 5 voters, not {len(found)}")
    return found


def key_set_url(text: str) -> str:
    """Parse the URL of the public keys that verify tokens, which must be `https://`, `http://` or `file:`."""
    parts = urlsplit(text)
    if (parts.scheme == "file" and parts.path) or (parts.scheme in ("https", "http") and parts.hostname):
        return text
    raise ValueError("https://host/path or file:/path")


def http_url(text: str) -> str:
    """Parse an HTTP URL whose user and password may have any characters, and return it with both percent-encoded."""
    match = _WITH_LOGIN.fullmatch(text)
    if match is not None and not _AT_IN_PATH.fullmatch(text):
        user, password = (quote(unquote_to_bytes(match[name] or ""), safe="") for name in ("user", "password"))
        text = f"{match['scheme']}{user}:{password}@{match['place']}" if ",http" not in text else ""
    with suppress(ValueError):  # its text could have the password
        parts = urlsplit(text)
        if parts.scheme in ("http", "https") and parts.hostname and not (parts.query or parts.fragment or "," in text):
            return text
    raise ValueError("one address, as https://host:port or https://user:password@host:port")


def is_unprotected_url(url: str) -> bool:
    """Whether this is an `http://` URL of another machine."""
    parts = urlsplit(url)
    return parts.scheme == "http" and not is_loopback(parts.hostname or "")


def principals(text: str) -> tuple[str, ...]:
    """Parse Kafka's list of principals, such as `User:admin;User:ops`.

    Semicolons separate the principals, because distinguished names contain commas.
    """
    names = tuple(name.strip() for name in text.split(";") if name.strip())
    if any(":" not in name for name in names):
        raise ValueError("principals as User:alice, separated by semicolons")
    return names


def host_names(text: str) -> tuple[str, ...]:
    """Parse host names, separated by commas; returns them in lower case."""
    names = tuple(name.lower().removesuffix(".") for name in split_list(text))
    if not names or not all(_HOST_NAME.fullmatch(name) for name in names):
        raise ValueError("host names without a port, such as kafka.example.com")
    return names


def origins(text: str) -> tuple[str, ...]:
    """Parse the origins of web pages, separated by commas; returns them in lower case, as browsers send them."""
    found = tuple(origin.lower() for origin in split_list(text))
    if not found or not all(_ORIGIN.fullmatch(origin) for origin in found):
        raise ValueError("origins without a path, such as https://app.example.com or http://localhost:3000")
    return found
