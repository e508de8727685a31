"""Declares the routes for brokers and their settings."""

from typing import Any, Final

from api.http.access.needs import ALTER_CLUSTER, ALTER_CONFIGS, DESCRIBE_CONFIGS, LOGIN, SEE_TOPICS
from api.http.cluster import broker_configs, broker_replicas, brokers
from api.http.protocol.config_changes import AlteredConfigs, ConfigValue
from api.http.routing.path_templates import CLUSTER
from api.http.routing.route import Route, SecondCopy
from api.http.topics.partition_listing import PageQuery
from api.http.topics.partition_resources import ReplicaDataList

BROKER: Final = CLUSTER + "/brokers/{broker_id}"
FOR_ALL: Final = CLUSTER + "/broker-configs"
A_SETTING: Final = {"config": "max.connections"}
A_CHANGE: Final[dict[str, Any]] = {"data": [{"name": "max.connections", "value": "5000"}]}
NOT_SET: Final = {404: "the setting is not set for all brokers"}


def routes() -> list[Route]:
    return [*_brokers(), *_configs_of_one(), *_configs_of_all()]


def _brokers() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/brokers",
            brokers.list_brokers,
            needs=LOGIN,
            name="listKafkaBrokers",
            summary="List the brokers.",
            query=brokers.BrokerQuery,
            answers={200: brokers.BrokerDataList},
        ),
        Route(
            "GET",
            BROKER,
            brokers.get_broker,
            needs=LOGIN,
            name="getKafkaBroker",
            summary="Describe a broker: its addresses, its state and what it holds.",
            query=brokers.BrokerQuery,
            answers={200: brokers.BrokerData},
        ),
        Route(
            "DELETE",
            BROKER,
            brokers.delete_broker,
            needs=ALTER_CLUSTER,
            name="deleteKafkaBroker",
            second_copy=SecondCopy.HARMLESS,
            summary="Remove a broker that is gone for good.",
            answers={204: None},
            errors={400: "the broker runs, or holds replicas: stop it, or move them to other brokers first"},
        ),
        Route(
            "PUT",
            BROKER + "/drained",
            brokers.put_drained,
            needs=ALTER_CLUSTER,
            name="markKraftBrokerDrained",
            second_copy=SecondCopy.HARMLESS,
            summary="Mark a broker as drained, so that it gets no replicas and no vote automatically.",
            about="Its replicas stay until they are reassigned. A reassignment to the broker removes the mark.",
            answers={204: None},
        ),
        Route(
            "GET",
            BROKER + "/partition-replicas",
            broker_replicas.list_replicas,
            needs=SEE_TOPICS,
            name="listKafkaReplicasByBroker",
            summary="List the replicas that a broker holds, in pages.",
            query=PageQuery,
            answers={200: ReplicaDataList},
        ),
    ]


def _configs_of_one() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/brokers/-/configs",
            broker_configs.list_all_configs,
            needs=DESCRIBE_CONFIGS,
            name="listKafkaAllBrokerConfigs",
            summary="List the settings of each broker in service.",
            answers={200: broker_configs.BrokerConfigDataList},
        ),
        Route(
            "GET",
            BROKER + "/configs",
            broker_configs.of_broker.list_configs,
            needs=DESCRIBE_CONFIGS,
            name="listKafkaBrokerConfigs",
            summary="List the settings of a broker.",
            answers={200: broker_configs.BrokerConfigDataList},
        ),
        Route(
            "POST",
            BROKER + "/configs:alter",
            broker_configs.of_broker.alter_configs,
            needs=ALTER_CONFIGS,
            name="updateKafkaBrokerConfigs",
            second_copy=SecondCopy.HARMLESS,
            summary="Change several settings of a broker while it runs, all or none.",
            body=AlteredConfigs,
            example=A_CHANGE,
            answers={204: None},
        ),
        Route(
            "GET",
            BROKER + "/configs/{config}",
            broker_configs.of_broker.get_config,
            needs=DESCRIBE_CONFIGS,
            name="getKafkaBrokerConfig",
            summary="Show a setting of a broker.",
            answers={200: broker_configs.BrokerConfigData},
            path_values=A_SETTING,
        ),
        Route(
            "PUT",
            BROKER + "/configs/{config}",
            broker_configs.of_broker.put_config,
            needs=ALTER_CONFIGS,
            name="updateKafkaBrokerConfig",
            second_copy=SecondCopy.HARMLESS,
            summary="Change a setting of a broker while it runs.",
            body=ConfigValue,
            example={"value": "5000"},
            answers={204: None},
            path_values=A_SETTING,
        ),
        Route(
            "DELETE",
            BROKER + "/configs/{config}",
            broker_configs.of_broker.delete_config,
            needs=ALTER_CONFIGS,
            name="deleteKafkaBrokerConfig",
            second_copy=SecondCopy.HARMLESS,
            summary="Reset a setting of a broker to the value that applies to all brokers.",
            answers={204: None},
            path_values=A_SETTING,
        ),
    ]


def _configs_of_all() -> list[Route]:
    return [
        Route(
            "GET",
            FOR_ALL,
            broker_configs.of_cluster.list_configs,
            needs=DESCRIBE_CONFIGS,
            name="listKafkaClusterConfigs",
            summary="List the settings that were set for all brokers at run time.",
            answers={200: broker_configs.ClusterConfigDataList},
        ),
        Route(
            "POST",
            FOR_ALL + ":alter",
            broker_configs.of_cluster.alter_configs,
            needs=ALTER_CONFIGS,
            name="updateKafkaClusterConfigs",
            second_copy=SecondCopy.HARMLESS,
            summary="Change several settings of all brokers while they run, all or none.",
            body=AlteredConfigs,
            example=A_CHANGE,
            answers={204: None},
        ),
        Route(
            "GET",
            FOR_ALL + "/{config}",
            broker_configs.of_cluster.get_config,
            needs=DESCRIBE_CONFIGS,
            name="getKafkaClusterConfig",
            summary="Show a setting that was set for all brokers at run time.",
            answers={200: broker_configs.ClusterConfigData},
            errors=NOT_SET,
            path_values=A_SETTING,
        ),
        Route(
            "PUT",
            FOR_ALL + "/{config}",
            broker_configs.of_cluster.put_config,
            needs=ALTER_CONFIGS,
            name="updateKafkaClusterConfig",
            second_copy=SecondCopy.HARMLESS,
            summary="Change a setting of all brokers while they run.",
            body=ConfigValue,
            example={"value": "5000"},
            answers={204: None},
            path_values=A_SETTING,
        ),
        Route(
            "DELETE",
            FOR_ALL + "/{config}",
            broker_configs.of_cluster.delete_config,
            needs=ALTER_CONFIGS,
            name="deleteKafkaClusterConfig",
            second_copy=SecondCopy.HARMLESS,
            summary="Reset a setting of all brokers to the value in their configuration files.",
            answers={204: None},
            path_values=A_SETTING,
        ),
    ]
