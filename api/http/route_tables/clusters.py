"""Declares the routes for the cluster as a whole: its health, quorum, metadata version, users and metrics."""

from api.http.access.needs import ALTER_CLUSTER, DESCRIBE_CLUSTER, LOGIN, NOTHING
from api.http.cluster import cluster_health, clusters, metadata_version, quorum, recovery, users
from api.http.metrics import scrape
from api.http.routing.path_templates import CLUSTER
from api.http.routing.route import Route, SecondCopy
from metadata.image import LATEST_METADATA_VERSION


def routes() -> list[Route]:
    return [*_clusters(), *_quorum(), *_keeping(), *_metadata_version(), *_users(), *_node()]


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
            summary="List the clusters. The list has only the node's own cluster.",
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


def _quorum() -> list[Route]:
    changing = {
        404: "no such node is registered",
        409: "the change is not possible now, for example because the new voters would have no majority",
    }
    return [
        Route(
            "GET",
            CLUSTER + "/quorum",
            quorum.get_quorum,
            needs=DESCRIBE_CLUSTER,
            name="getKraftQuorum",
            summary="Show the metadata quorum: its leader, its term, and each node's position.",
            answers={200: quorum.QuorumData},
        ),
        Route(
            "PUT",
            CLUSTER + "/quorum/voters/{broker_id}",
            quorum.put_voter,
            needs=ALTER_CLUSTER,
            name="addKraftVoter",
            second_copy=SecondCopy.HARMLESS,
            summary="Make a running node a voter.",
            about="This switches off the automatic choice of voters. The request can be repeated.",
            answers={200: quorum.VoterChangeData},
            errors=changing,
        ),
        Route(
            "DELETE",
            CLUSTER + "/quorum/voters/{broker_id}",
            quorum.delete_voter,
            needs=ALTER_CLUSTER,
            name="removeKraftVoter",
            second_copy=SecondCopy.HARMLESS,
            summary="Take a node's vote away; it stays a broker.",
            about="This switches off the automatic choice of voters. The request can be repeated.",
            answers={200: quorum.VoterChangeData},
            errors=changing,
        ),
        Route(
            "POST",
            CLUSTER + "/quorum:recover",
            recovery.recover,
            needs=ALTER_CLUSTER,
            name="recoverKraftQuorum",
            second_copy=SecondCopy.FINDS_IT_DONE,
            summary="Recover a cluster that has lost most voters, or whose metadata is from a backup.",
            about="Allowed only while the health report asks for it. Folders unknown to the metadata are set aside.",
            body=recovery.RecoveryRequest,
            example={"dry_run": True},
            answers={200: recovery.RecoveryData},
            errors={409: "the cluster needs no recovery, or `lost_node_ids` are not exactly the silent nodes"},
        ),
    ]


def _keeping() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/keeping",
            quorum.get_keeping,
            needs=DESCRIBE_CLUSTER,
            name="getKraftKeeping",
            summary="Show how many voters the cluster maintains, and which replicas it moves by itself.",
            answers={200: quorum.KeepingData},
        ),
        Route(
            "PUT",
            CLUSTER + "/keeping",
            quorum.put_keeping,
            needs=ALTER_CLUSTER,
            name="updateKraftKeeping",
            second_copy=SecondCopy.HARMLESS,
            summary="Set how many voters the cluster maintains, and which replicas it moves by itself.",
            body=quorum.NewKeeping,
            example={"replica_moves": "repair"},
            answers={200: quorum.KeepingData},
            errors={409: "the cluster's metadata version is below 4"},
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
            second_copy=SecondCopy.HARMLESS,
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
            second_copy=SecondCopy.FINDS_IT_DONE,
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
            second_copy=SecondCopy.HARMLESS,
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
            second_copy=SecondCopy.FINDS_IT_DONE,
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
            "/caughtupz",
            cluster_health.get_caught_up,
            needs=NOTHING,
            name="getCaughtUp",
            summary="Check whether the node is ready and has caught up, so that the next one may be restarted.",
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
