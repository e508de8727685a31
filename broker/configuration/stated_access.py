"""Converts a node's configuration to the access settings that it states (`metadata.access.file_access`; pure, S35).

Two spellings of one value give the same statement. It has nothing that is a node's own, such as a host name or a path,
and nothing that derives from a secret.
"""

import hashlib
import json
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import urlsplit

from broker.access.token_settings import ANY_ISSUER, AUDIENCE_KEY
from broker.configuration.config_keys import KEYS
from broker.configuration.config_values import split_list
from broker.configuration.listener_keys import MAPPING_RULES, REAUTHENTICATION, listener_key
from broker.configuration.node_config import NodeConfig
from broker.configuration.tls_choice import PROTOCOLS, SUITES
from metadata.access.file_access import ALLOW_EVERYONE, AUTHORIZER, DIGEST_PREFIX, ISSUER, KEYS_URL, SUPER_USERS
from metadata.topic_configs import MAX_CONFIG_VALUE

USER_CLAIM: Final = "sasl.oauthbearer.sub.claim.name"
_ADDRESS_LIMITS: Final = "max.connections.per.ip.overrides"
_COMPARED: Final = (
    AUDIENCE_KEY,
    USER_CLAIM,
    "sasl.oauthbearer.clock.skew.seconds",
    "sasl.oauthbearer.jwks.endpoint.refresh.ms",
    "http.ssl.client.auth",
    "http.allowed.origins",
    "insecure.listeners",
    "http.anonymous",
    "delete.topic.enable",
)
"""The settings of a whole node whose parsed values are stated as digests."""


def stated_access(config: NodeConfig) -> dict[str, str]:
    """Return this node's access settings by name.

    `api.process.node_tls` adds the authorities, which change while it runs.
    """
    of_listeners = {name: digest(value) for name, value in _listener_access(config).items()}
    return node_wide_access(config.stated) | of_listeners


def node_wide_access(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the part of a statement that needs only the texts of a node's valid settings, which any release shows."""
    return {
        AUTHORIZER: json.dumps(bool(_value(settings, AUTHORIZER))),
        SUPER_USERS: _within_limit(";".join(_value(settings, SUPER_USERS) or ())),
        ALLOW_EVERYONE: json.dumps(_value(settings, ALLOW_EVERYONE)),
        ISSUER: _within_limit(_issuer(settings)),
        KEYS_URL: digest(_without_secrets(settings.get(KEYS_URL, ""))),
        MAPPING_RULES: digest(settings.get(MAPPING_RULES, "DEFAULT")),
        _ADDRESS_LIMITS: digest(sorted(split_list(settings.get(_ADDRESS_LIMITS, "")))),  # its parser looks names up
        **{key: digest(_value(settings, key)) for key in _COMPARED},
    }


def digest(value: object) -> str:
    """Return the digest of a value that JSON can hold. It must stay the same in all releases."""
    return DIGEST_PREFIX + hashlib.sha256(json.dumps(value, sort_keys=True).encode()).hexdigest()[:16]


def _value(settings: Mapping[str, str], key: str) -> Any:
    """Return a setting's parsed value or its default. A list is sorted, and an empty list is None."""
    value = KEYS[key].parse(settings[key]) if key in settings else KEYS[key].default
    if isinstance(value, tuple | list):
        return sorted(set(value)) or None
    return value


def _issuer(settings: Mapping[str, str]) -> str:
    """Return the expected issuer, or "" for any: other nodes borrow a stated issuer, and would take `*` literally."""
    issuer = settings.get(ISSUER, "")
    return "" if issuer == ANY_ISSUER else issuer


def _within_limit(value: str) -> str:
    """Return the value, or its digest if the controller would refuse a heartbeat with it."""
    return value if len(value) <= MAX_CONFIG_VALUE else digest(value)


def _without_secrets(url: str) -> str:
    """Return a URL without its login and its query, because a digest would let a reader test guesses of those."""
    parts = urlsplit(url)
    return f"{parts.scheme}://{parts.netloc.rpartition('@')[2].lower()}{parts.path}"


def _listener_access(config: NodeConfig) -> dict[str, object]:
    """Return how the listeners identify their clients, by the setting that decides it."""
    logins = {name: security for name, security in config.listener_security.items() if security.mechanisms}
    choices = {name: tls.choice for name, tls in config.kafka_tls.items()}
    if config.http_tls is not None:
        choices["https"] = config.http_tls_choice
    mappings = {}
    for name, value in config.stated.items():
        key = listener_key(name)
        if key is not None and key.key == MAPPING_RULES:
            mappings[key.listener] = value
    return {
        "listeners": {listener.name: (listener.tls, listener.name in logins) for listener in config.kafka_listeners},
        "http.listeners": sorted({listener.tls for listener in config.http_listeners}),
        "sasl.enabled.mechanisms": {name: sorted(login.mechanisms) for name, login in logins.items()},
        REAUTHENTICATION: sorted(
            (name, mechanism, login.session_ms_max(mechanism))
            for name, login in logins.items()
            for mechanism in login.mechanisms
            if login.session_ms_max(mechanism)
        ),
        "ssl.client.auth": {name: tls.client_auth for name, tls in config.kafka_tls.items()},
        f"listener.name.*.{MAPPING_RULES}": mappings,
        PROTOCOLS: {name: (choice.has_1_2, choice.has_1_3) for name, choice in choices.items()},
        SUITES: {name: sorted(choice.ciphers) for name, choice in choices.items() if choice.ciphers},
    }
