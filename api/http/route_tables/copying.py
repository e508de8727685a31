"""Declares the routes from which `kraft backup` reads, and to which `kraft restore` writes."""

from typing import Final

from api.http.access.needs import (
    ALTER_CLUSTER,
    ALTER_TOPIC,
    NAME_DEAD_LETTERS,
    READ_TOPIC,
    SEE_GROUPS,
    SEE_TOPIC_CONFIGS,
    WRITE_TOPIC,
    Place,
    group,
    topic,
)
from api.http.access.quotas import READS, WRITES
from api.http.cluster import users
from api.http.copying import batches, mirrored_groups, named_groups, state
from api.http.protocol.media import RECORD_BATCH, STORE_FILE
from api.http.routing.path_templates import CLUSTER, PARTITION
from api.http.routing.paths import ABOUT_LEADER
from api.http.routing.route import Route, SecondCopy
from metadata.access.acls import Operation

_VERIFIER: Final = {"salt": "c2FsdA==", "iterations": 4096, "stored_key": "A" * 43 + "=", "server_key": "A" * 43 + "="}


def routes() -> list[Route]:
    return [*_batches(), *_state(), *_named_groups()]


def _batches() -> list[Route]:
    return [
        Route(
            "GET",
            PARTITION + "/batches",
            batches.get_batches,
            needs=READ_TOPIC,
            name="readKraftObject",
            summary="Read the next object of a backup: up to 8 MiB of batches below the last stable offset.",
            query=batches.ObjectQuery,
            answers={200: {STORE_FILE: bytes}},
            answer_headers=batches.ABOUT_OBJECT,
            errors={
                409: "the log does not continue the copy",
                416: "retention has deleted the records meanwhile",
            },
            quota=READS,
        ),
        Route(
            "POST",
            PARTITION + "/batches",
            batches.post_batches,
            needs=(*WRITE_TOPIC, *ALTER_TOPIC),
            name="copyKraftBatches",
            second_copy=SecondCopy.FINDS_IT_DONE,
            summary="Write record batches at their own offsets, to a topic with `mirror.source`.",
            about="The batches must have rising offsets, well-formed records and no producer id. The answer comes "
            "when all in-sync replicas have them.",
            query=batches.CopyQuery,
            body={RECORD_BATCH: bytes},
            body_is_optional=True,
            example={"expected_offset": 0, "end_offset": 47},
            path_values={"topic": "restored-orders"},
            answers={200: batches.CopyReceipt},
            answer_headers=ABOUT_LEADER,
            errors={
                409: "the topic has no `mirror.source`",
                412: "the partition does not end at `expected_offset`",
                413: "there are too many batches",
            },
            quota=WRITES,
        ),
    ]


def _state() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/state",
            state.get_cluster_state,
            needs=ALTER_CLUSTER,
            name="getKraftClusterState",
            summary="Get everything for a backup except the records, including all password verifiers.",
            answers={200: {STORE_FILE: bytes}},
        ),
        Route(
            "GET",
            CLUSTER + "/topics/-/state",
            state.get_topics_state,
            needs=(*SEE_TOPIC_CONFIGS, *SEE_GROUPS),
            name="getKraftTopicsState",
            summary="Get the topics' settings and the groups' offsets, for a backup of some topics.",
            answers={200: {STORE_FILE: bytes}},
        ),
        Route(
            "POST",
            CLUSTER + "/users:restore",
            users.post_restored_user,
            needs=ALTER_CLUSTER,
            name="restoreKraftUser",
            second_copy=SecondCopy.FINDS_IT_DONE,
            summary="Create a user from the password verifiers in a backup.",
            body=users.RestoredUser,
            example={"user_name": "carol", "verifiers": {"SCRAM-SHA-256": _VERIFIER}},
            answers={201: users.UserData},
            errors={409: "there is a user of that name"},
        ),
    ]


def _named_groups() -> list[Route]:
    read_in_group = (group(Operation.READ, Place.BODY), topic(Operation.READ, Place.BODY))
    partition = {"topic_name": "orders", "partition_id": 0}
    return [
        Route(
            "POST",
            CLUSTER + "/consumer-groups:commit",
            named_groups.post_commit,
            needs=read_in_group,
            name="commitKraftNamedGroupOffsets",
            second_copy=SecondCopy.HARMLESS,
            summary="Like `offsets:commit`, but the body names the group, so the name may be empty or very long.",
            body=named_groups.NamedOffsetCommit,
            example={"group_id": "restored-billing", "offsets": [partition | {"offset": 0}]},
            answers={204: None},
            errors={409: "the group has members: stop its consumers first"},
        ),
        Route(
            "POST",
            CLUSTER + "/share-groups:restore",
            named_groups.post_restore,
            needs=read_in_group,
            name="restoreKraftNamedShareGroup",
            second_copy=SecondCopy.HARMLESS,
            summary="Like `offsets:restore`, but the body names the share group, so the name may be very long.",
            body=named_groups.NamedShareGroupRestore,
            example={"group_id": "restored-senders", "partitions": [partition | {"next_offset": 0}]},
            answers={204: None},
            errors={409: "the group has workers"},
        ),
        Route(
            "POST",
            CLUSTER + "/group-offsets:copy",
            mirrored_groups.post_copy,
            needs=read_in_group,
            name="copyKraftGroupOffsets",
            second_copy=SecondCopy.HARMLESS,
            summary="Copy offsets from a mirror's source, except where the group is ahead or has set its own.",
            body=mirrored_groups.GroupOffsetsCopy,
            example={"group_id": "restored-billing", "offsets": [partition | {"offset": 0}]},
            answers={200: mirrored_groups.KeptOffsets},
            errors={409: "the group has members or workers, or is of the other kind"},
        ),
        Route(
            "POST",
            CLUSTER + "/group-configs:alter",
            named_groups.post_configs,
            needs=(group(Operation.ALTER_CONFIGS, Place.BODY), NAME_DEAD_LETTERS),
            name="updateKraftNamedGroupConfigs",
            second_copy=SecondCopy.HARMLESS,
            summary="Like `configs:alter`, but the body names the group, so the name may be very long.",
            body=named_groups.NamedConfigChanges,
            example={"group_id": "billing", "data": [{"name": "consumer.session.timeout.ms", "value": "10000"}]},
            answers={204: None},
        ),
    ]
