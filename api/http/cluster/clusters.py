"""The routes at the top of the API: `/`, the list `/v3/clusters`, and the description of this cluster."""

from aiohttp import web

from api.http.access.needs import LOGIN
from api.http.protocol.answers import Answer, Listing, ListMetadata, Relationship, Resource
from api.http.routing.context import context_of
from api.http.routing.declaration import route
from api.http.routing.path_templates import CLUSTER
from api.http.routing.public_url import public_url
from api.http.routing.resources import Links
from broker.configuration.config_values import Listener, format_endpoint
from broker.configuration.listener_tls import ClientAuth
from broker.node import Node


class ApiRoot(Answer):
    """The response at `/`, which links to the list of clusters and to the pages for a browser."""

    clusters: Relationship
    console: Relationship
    """The web console."""
    docs: Relationship
    """The documentation of this API."""


class ListenerData(Answer):
    """What a Kafka client needs to connect to a listener. All nodes have the listener under the same name."""

    name: str
    security_protocol: str
    """The value for a client's `security.protocol`: `PLAINTEXT`, `SSL`, `SASL_PLAINTEXT` or `SASL_SSL`."""
    sasl_mechanisms: list[str]
    needs_certificate: bool
    """Whether a client must present a certificate."""
    is_for_replication: bool
    bootstrap_servers: list[str]
    """The address of each broker, as `host:port`."""


class ClusterData(Resource, tag="KafkaCluster"):
    controller_id: int | None
    """The id of the active controller, which is the leader of the metadata quorum. Null while there is none."""
    controller: Relationship | None
    brokers: Relationship
    topics: Relationship
    acls: Relationship
    broker_configs: Relationship
    consumer_groups: Relationship
    partition_reassignments: Relationship
    quorum: Relationship
    health: Relationship
    http_servers: list[str]
    """The address of each node's HTTP API."""
    listeners: list[ListenerData]


class ClusterDataList(Listing, tag="KafkaClusterList"):
    data: list[ClusterData]


@route("GET", "/", "getRoot", needs=LOGIN)
async def get_root(request: web.Request) -> ApiRoot:
    """Get the links to the API, the console and the API's documentation."""
    root = public_url(request)
    return ApiRoot(
        clusters=Relationship(related=Links(request).clusters_url),
        console=Relationship(related=f"{root}/console"),
        docs=Relationship(related=f"{root}/docs"),
    )


@route("GET", "/v3/clusters", "listKafkaClusters", needs=LOGIN)
async def list_clusters(request: web.Request) -> ClusterDataList:
    """List the clusters. The list has only the node's own cluster."""
    links = Links(request)
    metadata = ListMetadata(self=links.clusters_url, next=None)
    return ClusterDataList(metadata=metadata, data=[_cluster(request, links)])


@route("GET", CLUSTER, "getKafkaCluster", needs=LOGIN)
async def get_cluster(request: web.Request) -> ClusterData:
    """Describe the cluster, and how Kafka clients reach it."""
    return _cluster(request, Links(request))


def _cluster(request: web.Request, links: Links) -> ClusterData:
    node = context_of(request).node
    leader_id = node.quorum.leader_id
    return ClusterData(
        metadata=links.metadata(""),
        cluster_id=links.cluster_id,
        controller_id=leader_id,
        controller=None if leader_id is None else links.relationship(f"/brokers/{leader_id}"),
        brokers=links.relationship("/brokers"),
        topics=links.relationship("/topics"),
        acls=links.relationship("/acls"),
        broker_configs=links.relationship("/broker-configs"),
        consumer_groups=links.relationship("/consumer-groups"),
        partition_reassignments=links.relationship("/topics/-/partitions/-/reassignment"),
        quorum=links.relationship("/quorum"),
        health=links.relationship("/health"),
        http_servers=_http_servers(node),
        listeners=[_listener(node, at) for at in node.config.kafka_listeners],
    )


def _http_servers(node: Node) -> list[str]:
    scheme = "https" if node.config.advertised_http.tls else "http"
    endpoints = [broker.http for _, broker in sorted(node.image.brokers.items())]
    return [f"{scheme}://{format_endpoint(at.host, at.port)}" for at in endpoints]


def _listener(node: Node, at: Listener) -> ListenerData:
    mechanisms = node.config.listener_security[at.name].mechanisms
    tls = node.config.kafka_tls.get(at.name)
    known = [broker.listeners for _, broker in sorted(node.image.brokers.items())]
    endpoints = [listeners[at.name] for listeners in known if at.name in listeners]
    return ListenerData(
        name=at.name,
        security_protocol=f"{'SASL_' if mechanisms else ''}{'SSL' if at.tls else 'PLAINTEXT'}",
        sasl_mechanisms=list(mechanisms),
        needs_certificate=tls is not None and tls.client_auth is ClientAuth.REQUIRED,
        is_for_replication=at.name == node.config.replication_listener,
        bootstrap_servers=[format_endpoint(endpoint.host, endpoint.port) for endpoint in endpoints],
    )
