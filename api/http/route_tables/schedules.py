"""Declares the routes of schedules."""

from typing import Final

from api.http.access.needs import (
    ALTER_CLUSTER,
    ALTER_TOPIC,
    DESCRIBE_CLUSTER,
    DESCRIBE_TOPIC,
    READ_TOPIC,
    SEE_TOPICS,
    WRITE_TOPIC,
    Place,
    topic,
)
from api.http.access.quotas import READS, WRITES
from api.http.protocol.media import OCTET_STREAM, STORE_FILE
from api.http.routing.path_templates import CLUSTER, TOPIC
from api.http.routing.route import Route, SecondCopy
from api.http.schedules import changes, owners, views
from metadata.access.acls import Operation

SCHEDULES: Final = TOPIC + "/schedules"
_EXAMPLE: Final = {"id": "cart-17", "delay_s": 3600, "value": {"type": "JSON", "data": {"to": "alice"}}}
_ERRORS: Final = {
    413: "a record is above the topic's `max.message.bytes`, or the records have more than 4 MiB",
    422: "the body has no entries, too many, or an id twice; or a key or value does not fit its schema",
}


def routes() -> list[Route]:
    return [*_changes(), *_views(), *_owners(), *_copies()]


def _changes() -> list[Route]:
    return [
        Route(
            "POST",
            SCHEDULES,
            changes.post_schedule,
            needs=WRITE_TOPIC,
            name="createKraftSchedule",
            second_copy=SecondCopy.RECOGNIZED_BY_ID,
            summary="Schedule a record for later, once or again and again, or replace a schedule.",
            about="The answer comes when the schedule is stored as safely as a record with `acks=all`. A repeating "
            "schedule that is declared again with the same times keeps its next time.",
            headers=changes.ABOUT_KEY,
            body=changes.NewSchedule,
            example=_EXAMPLE,
            answers={200: changes.ScheduleReceipt},
            errors=_ERRORS,
            quota=WRITES,
        ),
        Route(
            "POST",
            SCHEDULES + ":batch",
            changes.post_schedules,
            needs=WRITE_TOPIC,
            name="createKraftSchedules",
            second_copy=SecondCopy.RECOGNIZED_BY_ID,
            summary="Schedule up to 1,000 records.",
            about="If one entry is invalid, none is stored. After an error with the outcome `unknown`, some entries "
            "may be stored, and the same request with the same `Idempotency-Key` stores the others.",
            headers=changes.ABOUT_KEY,
            body=changes.NewSchedules,
            example={"entries": [_EXAMPLE, {"id": "daily", "cron": "0 3 * * *", "timezone": "Europe/Berlin"}]},
            answers={200: changes.ScheduleReceipts},
            errors=_ERRORS,
            quota=WRITES,
        ),
        Route(
            "DELETE",
            SCHEDULES + "/{schedule_id}",
            changes.delete_schedule,
            needs=WRITE_TOPIC,
            name="cancelKraftSchedule",
            second_copy=SecondCopy.FINDS_IT_DONE,
            summary="Cancel a schedule, and learn whether that came in time.",
            headers=changes.ABOUT_KEY,
            answers={200: changes.Cancellation},
        ),
    ]


def _views() -> list[Route]:
    return [
        Route(
            "GET",
            SCHEDULES,
            views.list_schedules,
            needs=DESCRIBE_TOPIC,
            name="listKraftSchedules",
            summary="List a topic's pending schedules in pages, the next one first, without their records.",
            about="A schedule whose time changes between two pages may be listed twice, or not at all.",
            query=views.ScheduleQuery,
            answers={200: views.ScheduleList},
        ),
        Route(
            "GET",
            SCHEDULES + "/{schedule_id}",
            views.get_schedule,
            needs=READ_TOPIC,
            name="getKraftSchedule",
            summary="Show a pending schedule with its record.",
            answers={200: views.ScheduleWithRecord},
            quota=READS,
        ),
        Route(
            "GET",
            CLUSTER + "/schedules",
            views.count_schedules,
            needs=SEE_TOPICS,
            name="countKraftSchedules",
            summary="Count the pending and the overdue schedules of each topic that has any.",
            answers={200: views.ScheduleCountList},
        ),
    ]


def _owners() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/schedule-owners",
            owners.list_owners,
            needs=(*DESCRIBE_CLUSTER, *SEE_TOPICS),
            name="listKraftScheduleOwners",
            summary="Count the pending schedules by owner and topic, and say whether each owner may write them.",
            query=owners.OwnerQuery,
            answers={200: owners.ScheduleOwnerList},
        ),
        Route(
            "POST",
            CLUSTER + "/schedules:transfer",
            owners.transfer_schedules,
            needs=ALTER_CLUSTER,
            name="transferKraftSchedules",
            summary="Give the pending schedules of one user to another user.",
            about="The schedules keep their times and records, and the address by which ACLs for one host judge them.",
            body=owners.ScheduleTransfer,
            example={"owner": "User:ANONYMOUS", "new_owner": "User:shop"},
            answers={200: owners.TransferredSchedules},
            second_copy=SecondCopy.HARMLESS,
        ),
    ]


def _copies() -> list[Route]:
    return [
        Route(
            "GET",
            CLUSTER + "/schedules:export",
            views.export_schedules,
            needs=(topic(Operation.READ, Place.ANSWER),),
            name="exportKraftSchedules",
            summary="Read the next part of all pending schedules, for a backup.",
            query=views.ExportQuery,
            answers={200: {STORE_FILE: bytes}},
            quota=READS,
        ),
        Route(
            "POST",
            SCHEDULES + ":restore",
            views.restore_schedules,
            needs=(*WRITE_TOPIC, *ALTER_TOPIC),
            name="restoreKraftSchedules",
            second_copy=SecondCopy.HARMLESS,
            summary="Add a page of schedules from a backup, except those whose ids are in use.",
            about="The client becomes the owner of the schedules, unless it has Alter on the cluster.",
            body={OCTET_STREAM: bytes},
            example={},
            answers={200: views.RestoredSchedules},
            quota=WRITES,
        ),
    ]
