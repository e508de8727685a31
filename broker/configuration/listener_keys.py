"""Settings that each Kafka listener can have for itself: `listener.name.NAME.KEY` precedes `KEY`, as in Kafka.

`connections.max.reauth.ms` can also be set for one mechanism: `listener.name.NAME.scram-sha-256.KEY`.
"""

import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from broker.access.listener_security import SaslMechanism
from broker.access.principal_mapping import parse_rules
from broker.configuration.config_file import Setting, refuse
from broker.configuration.config_values import ConfigError, Integer, choice, split_texts
from broker.configuration.declaration import HIDDEN, Key
from broker.configuration.tls_choice import PROTOCOLS, SUITES
from metadata.integers import MAX_INT32, MAX_INT64

PART: Final = "listener"
"""The `part` of all keys in `LISTENER_KEYS`. `NodeConfig` has no such part, only what is derived from the values."""
OAUTHBEARER: Final = "sasl.oauthbearer."
REAUTHENTICATION: Final = "connections.max.reauth.ms"
MAPPING_RULES: Final = "ssl.principal.mapping.rules"
_LISTENER_KEY: Final = re.compile(
    r"listener\.name\.(?P<listener>[a-z0-9_-]+)\.(?:(?P<mechanism>plain|scram-sha-256|scram-sha-512|oauthbearer)\.)?"
    r"(?P<key>.+)",
    re.IGNORECASE,
)


# fmt: off
LISTENER_KEYS: Final = {key.name: key for key in (
    Key("sasl.enabled.mechanisms", split_texts,  # not checked here: a listener may not need them

        "The SASL mechanisms that listeners offer: `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512`, `OAUTHBEARER`.",
        default_text="all; `OAUTHBEARER` if there are keys for tokens", part=PART, field="mechanisms", kind="list"),
    Key(REAUTHENTICATION, Integer(0, MAX_INT64),
        "Clients of SASL listeners must log in again after this time. "
        "With `0`, only a token's expiry makes them.",
        default=0, part=PART, field="reauthentication_ms"),
    Key("connection.failed.authentication.delay.ms", Integer(0, MAX_INT32),
        "How long the node waits before it responds to a failed login.",
        default=100, part=PART, field="failure_delay_ms"),
    Key("sasl.server.max.receive.size", Integer(1024, MAX_INT32),
        "Largest request of a client that has not logged in.",
        default=512 * 1024, part=PART, field="login_bytes_max"),
    Key("ssl.client.auth", choice("none", "requested", "required"),
        "Whether clients of SSL listeners must present a certificate: `none`, `requested` or `required`. A SASL_SSL "
        "listener uses only `listener.name.NAME.ssl.client.auth`.",
        default_text="`none`; `required` for replication", part=PART, field="client_auth", kind="choice"),
    Key(MAPPING_RULES, parse_rules,
        "Rules that turn the subject of a client's certificate into a user name, also over HTTPS. An example is "
        "`RULE:^CN=(.*?),.*$/$1/L, DEFAULT`.",
        default="DEFAULT", part=PART, field="mapping", kind="rules"),
    Key(PROTOCOLS, split_texts,
        "Versions of TLS that SSL listeners offer. Unless the key has a listener's prefix, it applies to HTTPS too.",
        default_text="`TLSv1.2,TLSv1.3`", part=PART, field="tls_versions", kind="list"),
    Key(SUITES, split_texts,
        "Cipher suites that SSL listeners offer, by Java's names. The suites of TLS 1.3 can only be allowed all "
        "together.",
        default_text="ECDHE with AES or ChaCha20", part=PART, field="cipher_suites", kind="list"),
    Key("ssl.keystore.type", str,
        "The format of the key store or trust store. Kraft reads only `PEM`.",
        default_text="`PEM`", part=PART, field="keystore_type", kind="choice"),
    Key("ssl.keystore.location", str,
        "Kafka's name for `kafka.ssl.certificate` and `kafka.ssl.key` in one PEM file.",
        part=PART, field="keystore", kind="path"),
    Key("ssl.keystore.certificate.chain", str,
        "The certificate chain itself, in PEM, instead of a file.",
        part=PART, field="certificate_text", kind="text"),
    Key("ssl.keystore.key", str,
        "The key itself, in PEM, instead of a file.",
        part=PART, field="key_text", kind=HIDDEN),
    Key("ssl.key.password", str,
        "Passphrase of the key of Kafka listeners.",
        default="", default_text="none", part=PART, field="key_password", kind=HIDDEN),
    Key("ssl.truststore.type", str,
        "The format of the key store or trust store. Kraft reads only `PEM`.",
        default_text="`PEM`", part=PART, field="truststore_type", kind="choice"),
    Key("ssl.truststore.location", str,
        "Kafka's name for `kafka.ssl.authorities`.",
        part=PART, field="truststore", kind="path"),
    Key("ssl.truststore.certificates", str,
        "The CA certificates themselves, in PEM, instead of a file.",
        part=PART, field="authorities_text", kind="text"),
)}
# fmt: on


class ListenerKey(NamedTuple):
    """The pieces of a key `listener.name.NAME.[MECHANISM.]KEY`. `listener` and `mechanism` are in capitals."""

    listener: str
    mechanism: str
    key: str


def split_listener_key(name: str) -> ListenerKey | None:
    """Split a key of the form `listener.name.NAME.KEY` into its pieces, or return None for any other key."""
    match = _LISTENER_KEY.fullmatch(name)
    return match and ListenerKey(match["listener"].upper(), (match["mechanism"] or "").upper(), match["key"])


def listener_key(name: str) -> ListenerKey | None:
    """Split a listener's key as `split_listener_key` does, but return None too if a node does not use the key."""
    at = split_listener_key(name)
    if at is None or at.key.startswith(OAUTHBEARER):
        return at
    return at if at.key in LISTENER_KEYS and (not at.mechanism or at.key == REAUTHENTICATION) else None


def is_secret(name: str) -> bool:
    """Whether the setting's value is never shown."""
    return _kind(name) == HIDDEN


def is_path(name: str) -> bool:
    return _kind(name) == "path"


def _kind(name: str) -> str:
    at = listener_key(name)
    key = LISTENER_KEYS.get(name if at is None else at.key)
    return "" if key is None else key.kind


class ListenerSettings:
    """Looks up the settings of one Kafka listener: first its own, then those for all listeners, then the defaults."""

    def __init__(self, listener: str, settings: Mapping[str, Setting]) -> None:
        self.listener = listener
        own = [(at, setting) for at, setting in _own_settings(settings) if at.listener == listener]
        self.own: Final = {at.key: setting for at, setting in own if not at.mechanism}
        self.common: Final = {key: settings[key] for key in LISTENER_KEYS if key in settings}
        self.for_tokens: Final = [setting for at, setting in own if at.key.startswith(OAUTHBEARER)]
        self._by_mechanism = {(at.mechanism, at.key): setting for at, setting in own if at.mechanism}

    def value(self, key: str) -> Any:
        setting = self.own.get(key) or self.common.get(key)
        if setting is not None:
            return _parse(setting, key)
        default = LISTENER_KEYS[key].default
        return LISTENER_KEYS[key].parse(default) if isinstance(default, str) else default

    def by_mechanism(self, key: str) -> dict[SaslMechanism, Any]:
        """Return the values of `key` that this listener has set for single SASL mechanisms, by mechanism."""
        return {
            SaslMechanism(mechanism): _parse(setting, key)
            for (mechanism, name), setting in self._by_mechanism.items()
            if name == key
        }

    def refuse(self, key: str, reason: str) -> ConfigError:
        """Return the ConfigError for an invalid value of `key`.

        It names the value's source, unless that is the default.
        """
        setting = self.own.get(key) or self.common.get(key)
        return ConfigError(f"{key}: {reason}") if setting is None else refuse(setting, reason)


def _own_settings(settings: Mapping[str, Setting]) -> list[tuple[ListenerKey, Setting]]:
    return [(at, setting) for name, setting in settings.items() if (at := listener_key(name)) is not None]


def _parse(setting: Setting, key: str) -> Any:
    try:
        return LISTENER_KEYS[key].parse(setting.value)
    except ValueError as error:
        raise refuse(setting, f"expected {error}") from None


def warn_of_unused(protocols: Mapping[str, str], settings: Mapping[str, Setting], warnings: list[str]) -> None:
    """Add a warning for each listener setting that applies to no listener. `protocols` has each listener's protocol."""
    for at, setting in _own_settings(settings):
        if at.listener not in protocols:
            warnings.append(f"{setting.key} ({setting.source}) has no effect: listeners has no {at.listener}")
    for prefix, word in (("ssl.", "SSL"), ("sasl.", "SASL")):
        if not any(word in protocol for protocol in protocols.values()):
            warnings.extend(
                f"{key} ({settings[key].source}) has no effect: no entry of listeners is {word}"
                for key in LISTENER_KEYS
                if key in settings and key.startswith(prefix) and key not in (PROTOCOLS, SUITES)
            )
