"""Declares the overview routes: current and past load of brokers and topics, versions, disks, all topics and lags."""

from api.http.access.needs import DESCRIBE_CLUSTER, DESCRIBE_TOPIC, SEE_LAGS, SEE_TOPICS
from api.http.cluster import broker_versions, log_directories
from api.http.groups import topic_lags
from api.http.metrics import broker_rates, topic_rates
from api.http.routing.path_templates import CLUSTER, TOPIC
from api.http.routing.route import Route
from api.http.topics import topic_summaries


def routes() -> list[Route]:
    return [*_brokers(), *_topics()]


def _brokers() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/brokers/-/rates",
            broker_rates.list_rates,
            needs=DESCRIBE_CLUSTER,
            name="listKraftBrokerRates",
            summary="Show how busy all brokers are and were, for up to an hour.",
            query=broker_rates.RatesQuery,
            answers={200: broker_rates.BrokerRatesDataList},
        ),
        Route(
            "GET",
            CLUSTER + "/brokers/{broker_id}/rates",
            broker_rates.get_rates,
            needs=DESCRIBE_CLUSTER,
            name="getKraftBrokerRates",
            summary="Show how busy a broker is and was, for up to an hour.",
            query=broker_rates.RatesQuery,
            answers={200: broker_rates.BrokerRatesData},
        ),
        Route(
            "GET",
            CLUSTER + "/brokers/-/log-directories",
            log_directories.list_directories,
            needs=DESCRIBE_CLUSTER,
            name="listKraftLogDirectories",
            summary="Show how full the disks of all brokers are.",
            answers={200: log_directories.LogDirectoriesDataList},
        ),
        Route(
            "GET",
            CLUSTER + "/brokers/{broker_id}/log-directories",
            log_directories.get_directories,
            needs=DESCRIBE_CLUSTER,
            name="getKraftLogDirectories",
            summary="Show how full the disks of a broker are.",
            answers={200: log_directories.LogDirectoriesData},
        ),
        Route(
            "GET",
            CLUSTER + broker_versions.PATH,
            broker_versions.list_versions,
            needs=DESCRIBE_CLUSTER,
            name="listKraftBrokerVersions",
            summary="Show which release each broker runs.",
            answers={200: broker_versions.BrokerVersionList},
        ),
    ]


def _topics() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + topic_lags.PATH,
            topic_lags.list_lags,
            needs=SEE_LAGS,
            name="listKraftConsumerLags",
            summary="List how far each group is behind on each topic, now and in the last hour.",
            query=topic_lags.LagsQuery,
            answers={200: topic_lags.TopicLagList},
        ),
        Route(
            "GET",
            CLUSTER + "/topics/-/summaries",
            topic_summaries.list_summaries,
            needs=SEE_TOPICS,
            name="listKraftTopicSummaries",
            summary="List all topics with size, retention and state.",
            answers={200: topic_summaries.TopicSummaryList},
        ),
        Route(
            "GET",
            CLUSTER + "/topics/-/rates",
            topic_rates.list_rates,
            needs=SEE_TOPICS,
            name="listKraftTopicRates",
            summary="List the topics that are being written or read, the busiest first.",
            query=topic_rates.BusiestTopicsQuery,
            answers={200: topic_rates.TopicRatesList},
        ),
        Route(
            "GET",
            TOPIC + "/rates",
            topic_rates.get_rates,
            needs=DESCRIBE_TOPIC,
            name="getKraftTopicRates",
            summary="Show how busy a topic was in each minute of the last hour.",
            answers={200: topic_rates.TopicRatesData},
        ),
    ]
