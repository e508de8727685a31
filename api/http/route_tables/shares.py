"""Declares the routes for share groups, which are queues whose workers acquire and acknowledge records."""

from typing import Final

from api.http.access.needs import JOIN_GROUP, READ_IN_GROUP, SEE_GROUPS, SEE_OFFSETS, Need, Place, group, topic
from api.http.groups import group_listing, group_offsets
from api.http.routing.path_templates import CLUSTER, SHARE_GROUP
from api.http.routing.route import Route, SecondCopy
from api.http.shares import acknowledge, acquire, acquired_records, dead_letters, jobs, restore, share_groups
from metadata.access.acls import Operation, ResourceType
from metadata.access.client_quotas import QuotaKey

NAMES: Final = {"group": "senders"}
IN_USE: Final = {409: "the group has members, or HTTP workers hold locks or have asked for records within 30 s"}
CREATE_DEAD_LETTERS: Final = Need(Operation.CREATE, ResourceType.TOPIC, Place.CREATED, or_on_cluster=Operation.CREATE)


def routes() -> list[Route]:
    return [*_workers(), *_operators(), _jobs(), *_dead_letters()]


def _workers() -> list[Route]:
    return [
        Route(
            "POST",
            SHARE_GROUP + "/records:acquire",
            acquire.post_acquire,
            needs=(*READ_IN_GROUP, CREATE_DEAD_LETTERS),
            name="acquireKraftShareGroupRecords",
            second_copy=SecondCopy.ACTS_AGAIN,
            summary="Lock the next records of a queue for this worker.",
            about=(
                "The first acquire creates the group and the topic `dlq.GROUP` for its dead letters. A record that is"
                " not acknowledged while it is locked goes to another worker."
            ),
            query=acquire.AcquireQuery,
            body=acquire.AcquireRequest,
            example={"topics": ["orders"], "max_records": 10},
            answers={200: acquired_records.AcquiredRecords},
            errors={409: "a group of another type has the name, or `dlq.GROUP` exists and takes no dead letters"},
            path_values=NAMES,
            quota=QuotaKey.CONSUMER_BYTE_RATE,
        ),
        Route(
            "POST",
            SHARE_GROUP + "/records:acknowledge",
            acknowledge.post_acknowledge,
            needs=(*JOIN_GROUP, topic(Operation.READ, Place.BODY)),
            name="acknowledgeKraftShareGroupRecords",
            second_copy=SecondCopy.HARMLESS,
            summary="Accept, release, reject or give back acquired records, or renew their locks.",
            about="Each receipt has its own outcome. The request can be repeated, at any node.",
            body=acknowledge.AcknowledgeRequest,
            example={"accept": []},
            answers={207: acknowledge.AcknowledgeResponse},
            path_values=NAMES,
        ),
    ]


def _operators() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/share-groups",
            share_groups.list_share_groups,
            needs=SEE_GROUPS,
            name="listKraftShareGroups",
            summary="List the share groups, in pages if you give a `limit`.",
            query=group_listing.GroupQuery,
            answers={200: share_groups.ShareGroupList},
            errors={503: "a coordinator does not answer, and the list would be incomplete: try again"},
        ),
        Route(
            "GET",
            SHARE_GROUP,
            share_groups.get_share_group,
            needs=SEE_OFFSETS,
            name="getKraftShareGroup",
            summary="Show a share group's jobs by state, and its settings.",
            answers={200: share_groups.ShareGroupData},
            path_values=NAMES,
        ),
        Route(
            "POST",
            SHARE_GROUP + "/offsets:reset",
            share_groups.post_reset,
            needs=READ_IN_GROUP,
            name="resetKraftShareGroupOffsets",
            second_copy=SecondCopy.RESOLVES_AGAIN,
            summary="Reset the offsets of a share group that has no workers.",
            about=(
                "The body is the same as for consumer groups. Every record from the new offset on becomes a job "
                "again, and earlier records count as finished. A group that does not exist is created."
            ),
            body=group_offsets.GroupOffsetReset,
            example={"topics": ["orders"], "to": "earliest", "dry_run": True},
            answers={200: group_offsets.ResetOffsetDataList},
            errors=IN_USE,
            path_values=NAMES,
        ),
        Route(
            "POST",
            SHARE_GROUP + "/offsets:restore",
            restore.post_restore,
            needs=READ_IN_GROUP,
            name="restoreKraftShareGroupOffsets",
            second_copy=SecondCopy.HARMLESS,
            summary="Mark jobs as finished in a share group that has no workers, as `kraft restore` does.",
            body=restore.ShareGroupRestore,
            example={"partitions": [{"topic_name": "orders", "partition_id": 0, "next_offset": 0}]},
            answers={204: None},
            errors=IN_USE,
            path_values=NAMES,
        ),
        Route(
            "DELETE",
            SHARE_GROUP,
            share_groups.delete,
            needs=(group(Operation.DELETE),),
            name="deleteKraftShareGroup",
            second_copy=SecondCopy.FINDS_IT_DONE,
            summary="Delete a share group; its topic of dead letters stays.",
            answers={204: None},
            errors=IN_USE,
            path_values=NAMES,
        ),
    ]


def _jobs() -> Route:
    return Route(
        "GET",
        SHARE_GROUP + "/jobs",
        jobs.get_jobs,
        needs=SEE_OFFSETS,
        name="listKraftShareGroupJobs",
        summary="List the running and delayed jobs, or show the state of one record.",
        about="The list leaves out jobs that were never given to a worker. The route needs metadata version 7.",
        query=jobs.JobQuery,
        answers={200: jobs.JobList},
        path_values=NAMES,
    )


def _dead_letters() -> list[Route]:
    errors = {409: "the group has no topic of dead letters"}
    return [
        Route(
            "GET",
            SHARE_GROUP + "/dead-letters",
            dead_letters.get_dead_letters,
            needs=SEE_OFFSETS,
            name="listKraftShareGroupDeadLetters",
            summary="List the waiting dead letters with the reasons for their failure.",
            query=dead_letters.DeadLetterQuery,
            answers={200: dead_letters.DeadLetterList},
            errors=errors,
            path_values=NAMES,
        ),
        Route(
            "POST",
            SHARE_GROUP + "/dead-letters:retry",
            dead_letters.post_retry,
            needs=READ_IN_GROUP,
            name="retryKraftShareGroupDeadLetters",
            second_copy=SecondCopy.RESOLVES_AGAIN,
            summary="Retry all or chosen dead letters: their original records become jobs again.",
            about="Workers may keep running. If a letter's record is gone, the letter stays and the answer names it.",
            body=dead_letters.RetryRequest,
            example={},
            answers={200: dead_letters.RetryResponse},
            errors=errors,
            path_values=NAMES,
        ),
    ]
