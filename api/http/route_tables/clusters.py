"""The cluster: health, quorum, metadata version, users, metrics."""

from api.http.access.needs import ALTER_CLUSTER, DESCRIBE_CLUSTER, LOGIN, NOTHING
from api.http.cluster import cluster_health, clusters, metadata_version, recovery, users
from api.http.metrics import scrape
from api.http.routing.path_templates import CLUSTER
from api.http.routing.route import Route
from metadata.image import LATEST_METADATA_VERSION


def routes() -> list[Route]:
    return [*_clusters(), *_metadata_version(), *_users(), *_node()]


def _clusters() -> list[Route]:
    return [
        Route(
            "GET",
            "/",
            clusters.get_root,
            needs=LOGIN,
            name="getRoot",
            summary="Show where the API begins.",
            answers={200: clusters.ApiRoot},
        ),
        Route(
            "GET",
            "/v3/clusters",
            clusters.list_clusters,
            needs=LOGIN,
            name="listKafkaClusters",
            summary="List the clusters: the one that the node belongs to.",
            answers={200: clusters.ClusterDataList},
        ),
        Route(
            "GET",
            CLUSTER,
            clusters.get_cluster,
            needs=LOGIN,
            name="getKafkaCluster",
            summary="Describe the cluster, and how Kafka clients reach it.",
            answers={200: clusters.ClusterData},
        ),
        Route(
            "GET",
            CLUSTER + "/quorum",
            cluster_health.get_quorum,
            needs=DESCRIBE_CLUSTER,
            name="getKraftQuorum",
            summary="Show the metadata quorum: its leader, term, and how far each voter is.",
            answers={200: cluster_health.QuorumData},
        ),
        Route(
            "POST",
            CLUSTER + "/quorum:recover",
            recovery.recover,
            needs=ALTER_CLUSTER,
            name="recoverKraftQuorum",
            summary="Go on with metadata that is older than the log directories.",
            about="Only while health asks for it. Folders that the metadata lacks are set aside.",
            body=recovery.RecoveryRequest,
            example={"dry_run": True},
            answers={200: recovery.RecoveryData},
            errors={409: "no running node has newer log directories than the metadata"},
        ),
        Route(
            "GET",
            CLUSTER + "/health",
            cluster_health.get_health,
            needs=DESCRIBE_CLUSTER,
            name="getKraftHealth",
            summary="Show whether the cluster is healthy, and what to do if it is not.",
            about="`GET /v3/clusters/{cluster_id}/partitions?state=` lists all partitions in a state, in pages.",
            query=cluster_health.HealthQuery,
            answers={200: cluster_health.HealthData},
        ),
    ]


def _metadata_version() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/metadata-version",
            metadata_version.get_version,
            needs=LOGIN,
            name="getKraftMetadataVersion",
            summary="Show the version of the cluster's metadata.",
            answers={200: metadata_version.MetadataVersionData},
        ),
        Route(
            "PUT",
            CLUSTER + "/metadata-version",
            metadata_version.put_version,
            needs=ALTER_CLUSTER,
            name="updateKraftMetadataVersion",
            summary="Complete an upgrade: raise the version of the cluster's metadata.",
            about="Nodes of older releases can't join the cluster from then on.",
            body=metadata_version.NewMetadataVersion,
            example={"version": LATEST_METADATA_VERSION},
            answers={200: metadata_version.MetadataVersionData},
        ),
    ]


def _users() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/users",
            users.list_users,
            needs=DESCRIBE_CLUSTER,
            name="listKraftUsers",
            summary="List the users who can log in.",
            answers={200: users.UserDataList},
        ),
        Route(
            "POST",
            CLUSTER + "/users",
            users.post_user,
            needs=ALTER_CLUSTER,
            name="createKraftUser",
            summary="Create a user.",
            body=users.NewUser,
            example={"user_name": "bob", "password": "correct horse battery"},
            answers={201: users.UserData},
            answer_headers={"Location": "The address of the user."},
            errors={409: "there is a user of that name"},
        ),
        Route(
            "PUT",
            CLUSTER + "/users/{user}/password",
            users.put_password,
            needs=ALTER_CLUSTER,
            name="updateKraftUserPassword",
            summary="Change a user's password.",
            body=users.NewPassword,
            example={"password": "correct horse battery"},
            answers={204: None},
        ),
        Route(
            "DELETE",
            CLUSTER + "/users/{user}",
            users.delete_user,
            needs=ALTER_CLUSTER,
            name="deleteKraftUser",
            summary="Delete a user. ACLs and quotas of that name stay.",
            query=users.DeletionQuery,
            answers={204: None},
        ),
    ]


def _node() -> list[Route]:
    return [
        Route(
            "GET",
            "/healthz",
            cluster_health.get_alive,
            needs=NOTHING,
            name="getLiveness",
            summary="Check that the node's process answers.",
            answers={200: cluster_health.Liveness},
        ),
        Route(
            "GET",
            "/readyz",
            cluster_health.get_ready,
            needs=NOTHING,
            name="getReadiness",
            summary="Check whether the node can serve clients.",
            answers={200: cluster_health.Readiness, 503: cluster_health.Readiness},
        ),
        Route(
            "GET",
            "/metrics",
            scrape.get_metrics,
            needs=DESCRIBE_CLUSTER,
            name="getMetrics",
            summary="Show the node's metrics, for Prometheus.",
            answers={200: scrape.METRICS},
        ),
    ]
