"""Handles settings that Kafka changes at run time, but that a node changes only with a restart or for all brokers.

A request may set such a setting to the value that is in force, or delete it. That is allowed because tools write back
what they have read, and because they make Kafka load a renewed certificate by setting its path again. The controller
refuses any other value, because it would have no effect.
"""

from collections.abc import Mapping
from typing import Final

from msgspec import structs

from broker.configuration.broker_configs import describe_setting
from broker.configuration.config_keys import KEYS, is_kafka_only
from broker.configuration.from_kafka.config_providers import is_of_providers
from broker.configuration.listener_keys import is_secret, split_listener_key
from broker.configuration.node_config import NodeConfig
from metadata.broker_settings import CLUSTER_WIDE, DYNAMIC_SETTINGS
from metadata.image import Configs
from metadata.integers import MAX_INT32
from metadata.requests import AlterBrokerConfigsRequest, ConfigChange
from metadata.setting_hints import similar_name
from metadata.topic_configs import TOPIC_CONFIGS
from wire.errors import ErrorCode, RefusedError

_DEFAULTS: Final = {
    "config.providers": "",
    "cordoned.log.dirs": "",
    "listener.security.protocol.map": "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT",
    "listeners": None,
    "max.connection.creation.rate": str(MAX_INT32),
    "max.connections.per.ip.overrides": "",
    "principal.builder.class": "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
    "sasl.enabled.mechanisms": None,
    "sasl.jaas.config": None,
    "ssl.cipher.suites": "",
    "ssl.client.auth": "none",
    "ssl.enabled.protocols": "TLSv1.2,TLSv1.3",
    "ssl.endpoint.identification.algorithm": "https",
    "ssl.engine.factory.class": "",
    "ssl.key.password": None,
    "ssl.keystore.certificate.chain": None,
    "ssl.keystore.key": None,
    "ssl.keystore.location": None,
    "ssl.keystore.password": None,
    "ssl.keystore.type": "PEM",
    "ssl.protocol": "TLSv1.3",
    "ssl.provider": "",
    "ssl.trustmanager.algorithm": "PKIX",
    "ssl.truststore.certificates": None,
    "ssl.truststore.location": None,
    "ssl.truststore.password": None,
    "ssl.truststore.type": "PEM",
}
"""The settings that need a restart, each with the value that is in force if DescribeConfigs shows none."""
_OF_JAVA_STORES: Final = ("ssl.keystore.password", "ssl.truststore.password")
"""The passwords of Java's key stores. Any value is accepted and not stored, because PEM stores have no password."""


def without_settled(
    request: AlterBrokerConfigsRequest, config: NodeConfig, broker_configs: Mapping[int, Configs]
) -> AlterBrokerConfigsRequest:
    """Return the request without the changes that need a restart but ask for the value that is already in force.

    Raises RefusedError(INVALID_REQUEST) for a key that would stop a node. The controller does not know the keys of
    files, so it would advise putting such a key there.
    """

    def is_settled(change: ConfigChange) -> bool:
        at = split_listener_key(change.name)
        key = change.name if at is None else at.key
        if (dynamic := DYNAMIC_SETTINGS.get(change.name)) is not None:
            if dynamic.is_of_one_broker or request.broker_id == CLUSTER_WIDE:
                return False
        elif key not in _DEFAULTS:
            return False
        if change.operation == "DELETE" or key in _OF_JAVA_STORES:
            return True
        if change.operation != "SET" or request.broker_id not in (CLUSTER_WIDE, config.node_id) or is_secret(key):
            return False
        value = config.stated.get(change.name) if at is not None else None
        if value is None and (key in KEYS or dynamic is not None):
            value = describe_setting(key, config, broker_configs).value
        return (change.value or "").strip() == (_DEFAULTS.get(key) if value is None else value)

    changes = tuple(change for change in request.changes if not is_settled(change))
    stored = broker_configs.get(request.broker_id, {})
    for change in changes:
        if change.name not in stored:  # a setting of another release can be deleted
            _check_is_known(change.name)
    return structs.replace(request, changes=changes)


def _check_is_known(name: str) -> None:
    if name in KEYS or name in _DEFAULTS or is_kafka_only(name) or is_of_providers(name):
        return
    topic_config = TOPIC_CONFIGS.get(name)
    if topic_config is not None and topic_config.has_broker_default:
        hint = f"it is a setting of topics, whose default is {topic_config.broker_key!r}"
    elif topic_config is not None:
        hint = "it is a setting of topics, so set it with `kraft topic config`"
    elif meant := similar_name(name, {*KEYS, *DYNAMIC_SETTINGS}, similarity_min=0.75):
        hint = f"did you mean {meant!r}?"
    else:
        hint = "`GET /v3/clusters/-/brokers/ID/configs` lists the settings"
    raise RefusedError(ErrorCode.INVALID_REQUEST, f"config {name[:100]!r} is no setting of brokers: {hint}")
