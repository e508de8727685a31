"""Every dialog of the console that makes a change, and how a user gets to it. `test_dialogs.py` tries each of them."""

import inspect
import json
import re
from collections.abc import Callable
from dataclasses import dataclass, field

from tests.browser.controls import ask, button
from tests.browser.messages_page import address, create, text, write
from tests.browser.queues import acknowledge, acquire, make_queue, reject

WITHOUT_CHANGE = {
    "access_changes.js": 2,  # the login, and why there is none
    "job_details.js": 1,  # a scheduled job's details
    "record_display.js": 1,  # the choice of columns
    "record_export.js": 1,
    "schedule_changes.js": 1,  # the choice of a topic
    "schedules.js": 1,  # a schedule's details
    "subject_view.js": 1,  # a record's schema
}
"""How many dialogs of each file send no change."""
ELSEWHERE = {"transactions.js": 1}
"""Dialogs that need nodes in the test's own process. Their tests call the same checks."""


@dataclass(frozen=True)
class Dialog:
    """`NAME` in any text stands for the name of the test's own topic, group, user or subject."""

    source: str | None
    """The file that opens the dialog, or None if another entry counts the same call."""
    prepare: Callable
    page: str
    openers: tuple
    """The buttons that lead to the dialog. Each is a name, or the label of a table and a name in the test's row."""
    action: str
    outcome: str
    """A part of the message after a success."""
    typed: dict = field(default_factory=dict)
    """What to type into the fields that have these labels."""
    name_to_type: str | None = None
    meddle: Callable | None = None
    """What someone else does while the dialog is open, or None if nothing that the dialog shows can change."""
    then: str = ""
    """What the page must say when the user confirms after that."""


def registry(node, method, path, body=None):
    with node[1].client(timeout_s=30) as client:
        answer = client.request(method, path, None if body is None else json.dumps(body).encode())
    assert answer.status == 200, answer.body
    return answer.json()


def nothing(node, name):
    pass


def topic(node, name):
    create(node, name)
    add_records(node, name)


def add_records(node, name):
    write(node, name, *[{"value": text("x")}] * 3)


def recreate(node, name):
    ask(node, "DELETE", f"/topics/{name}")
    topic(node, name)


def commit(node, name, offset):
    offsets = [{"topic_name": name, "partition_id": 0, "offset": offset}]
    ask(node, "POST", f"/consumer-groups/{name}/offsets:commit", {"offsets": offsets})


def group(node, name):
    topic(node, name)
    commit(node, name, 2)


def user(node, name):
    ask(node, "POST", "/users", {"user_name": name, "password": "a long password"})


def acl(node, name):
    ask(node, "PUT", "/access-control", {"control": "off"})
    resource = {"resource_type": "TOPIC", "resource_name": name, "pattern_type": "LITERAL"}
    entry = {"principal": f"User:{name}", "host": "*", "operation": "READ", "permission": "ALLOW"}
    ask(node, "POST", "/acls", resource | entry)


def remove_acls(node, name):
    ask(node, "DELETE", f"/acls?resource_type=ANY&pattern_type=ANY&operation=ANY&permission=ANY&resource_name={name}")


def quota(node, name, write_rate=10_000_000):
    limits = {"producer_byte_rate": write_rate, "consumer_byte_rate": 20_000_001}
    ask(node, "POST", "/quotas:alter", {"data": [{"entity": {"user": name}, "limits": limits}]})


def waiting_job(node, name):
    make_queue(node, name, "a", acquired=0)


def delayed_job(node, name):
    acknowledge(node, name, release=make_queue(node, name, "a"))


def run_job(node, name):
    job = {"topic_name": name, "partition_id": 0, "offset": 0, "delivery_count": 1}
    ask(node, "POST", f"/share-groups/{name}/jobs:run-now", {"jobs": [job]})
    acquire(node, name)


async def dead_letter(node, name):
    await reject(node, name, make_queue(node, name, "a"))


async def gone_letter(node, name):
    await dead_letter(node, name)
    ask(node, "POST", f"/topics/{name}/partitions/0/records:trim", {"before_offset": None})


def discard_all(node, name):
    ask(node, "POST", f"/share-groups/{name}/dead-letters:retry", {"discard": True})


def schedule(node, name, delay_s=3600):
    ask(node, "POST", f"/topics/{name}/schedules", {"id": name, "delay_s": delay_s, "value": text("x")})


def scheduled_topic(node, name):
    create(node, name)
    schedule(node, name)


def subject(node, name):
    registry(node, "POST", f"/subjects/{name}/versions", {"schema": '"string"'})


def deleting(path):
    return lambda node, name: ask(node, "DELETE", path.replace("NAME", name))


# fmt: off
DIALOGS = {
    "create-topic": Dialog(
        "topic_changes.js", nothing, "topics", ("Create topic",), "Create", "NAME is ready",
        {"Name": "NAME"}, meddle=create, then="exists",
    ),
    "grow-topic": Dialog(
        "topic_changes.js", topic, "topics?topic=NAME&show=partitions", ("Add partitions",), "Add partitions",
        "NAME has 3 partitions", {"Total partitions": "3"}, meddle=recreate, then="recreated meanwhile",
    ),
    "trim": Dialog(
        "topic_changes.js", topic, "topics?topic=NAME&show=partitions", ("Trim partition 0",), "Delete records",
        "before offset 2 are deleted", {"Delete all records before": "2"}, "NAME", recreate, "recreated meanwhile",
    ),
    "empty-topic": Dialog(
        "topic_changes.js", topic, "topics?topic=NAME&show=settings", ("Delete records",), "Delete all records",
        "records of NAME are deleted", {}, "NAME", recreate, "recreated meanwhile",
    ),
    "delete-topic": Dialog(
        "topic_changes.js", topic, "topics?topic=NAME&show=settings", ("Delete topic",), "Delete topic",
        "NAME is deleted", {}, "NAME", recreate, "recreated meanwhile",
    ),
    "setting": Dialog(
        "settings.js", topic, "topics?topic=NAME&show=settings", ("Change max.message.bytes",), "Save", "is changed",
        {"Value": "2MB"},
        meddle=lambda node, name: ask(node, "PUT", f"/topics/{name}/configs/max.message.bytes", {"value": "5000"}),
        then="to “5000” meanwhile",
    ),
    "produce": Dialog(
        "produce_form.js", topic, "topics?topic=NAME", ("Produce",), "Produce", "at offset 3",
        {"Value": "hello"}, meddle=deleting("/topics/NAME"), then="does not exist",
    ),
    "reset": Dialog(
        "offset_reset.js", group, "groups?group=NAME", ("Reset offsets",), "Reset offsets", "reset in 1 partition",
        {"Read again from": "The end"}, "NAME", lambda node, name: commit(node, name, 0), "the group has moved",
    ),
    "delete-group": Dialog(
        "group_page.js", group, "groups?group=NAME", ("Delete group",), "Delete group", "NAME is deleted",
        {}, "NAME", lambda node, name: commit(node, name, 0), "3 unread records",
    ),
    "remove-topic": Dialog(
        "group_page.js", group, "groups?group=NAME", ("Remove topic",), "Delete offsets", "in NAME are deleted",
        {"Topic": "NAME"}, "NAME", lambda node, name: commit(node, name, 0), "3 unread records",
    ),
    "delete-queue": Dialog(
        None, waiting_job, "queues?queue=NAME&show=settings", ("Delete queue",), "Delete queue", "NAME is deleted",
        {}, "NAME", add_records, "4 unfinished jobs",
    ),
    "pause": Dialog("queue_page.js", delayed_job, "queues?queue=NAME", ("Pause",), "Pause", "NAME is paused"),
    "run-job": Dialog(
        "job_details.js", delayed_job, "queues?queue=NAME", (("Jobs", "Details"),), "Run now", "no longer delayed",
        meddle=run_job, then="it is running",
    ),
    "run-jobs": Dialog(
        "queue_jobs.js", delayed_job, "queues?queue=NAME", ("Run delayed jobs now",), "Run now", "delay of 1 job",
        meddle=run_job, then="Nothing was changed",
    ),
    "cancel-job": Dialog(
        "job_details.js", delayed_job, "queues?queue=NAME", (("Jobs", "Details"), "Cancel the job…"), "Cancel it",
        "is cancelled", meddle=run_job, then="it is running",
    ),
    "retry-letter": Dialog(
        "dead_letters.js", dead_letter, "queues?queue=NAME", (("Dead letters", "Details"),), "Retry",
        "Retrying 1 dead letter", meddle=discard_all, then="Nothing was retried",
    ),
    "retry-letters": Dialog(
        "letter_changes.js", dead_letter, "queues?queue=NAME", ("Retry all",), "Retry", "Retrying 1 dead letter",
        meddle=discard_all, then="Nothing was retried",
    ),
    "resend-letter": Dialog(
        "letter_changes.js", gone_letter, "queues?queue=NAME", (("Dead letters", "Details"), "Resend…"), "Resend",
        "Resent 1 dead letter", meddle=discard_all, then="Nothing was retried",
    ),
    "discard-letter": Dialog(
        "letter_changes.js", dead_letter, "queues?queue=NAME", (("Dead letters", "Details"), "Discard…"), "Discard",
        "Discarded 1 dead letter", {}, "NAME", discard_all, "Nothing was discarded",
    ),
    "create-schedule": Dialog(
        "schedule_changes.js", topic, "schedules?topic=NAME", ("Schedule a record…",), "Schedule", "is created",
        {"Id": "NAME"}, meddle=schedule, then="has a pending schedule NAME",
    ),
    "run-schedule": Dialog(
        "schedule_changes.js", scheduled_topic, "schedules?topic=NAME&id=NAME", ("Run now…",), "Run now", "is due now",
        meddle=lambda node, name: schedule(node, name, 7200), then="replaced this schedule",
    ),
    "cancel-schedule": Dialog(
        "schedule_changes.js", scheduled_topic, "schedules?topic=NAME&id=NAME", ("Cancel the schedule…",), "Cancel it",
        "is cancelled", {}, "NAME", lambda node, name: schedule(node, name, 7200), "replaced this schedule",
    ),
    "register-schema": Dialog(
        "schema_form.js", nothing, "schemas", ("Register schema",), "Register", "Registered as version 1",
        {"Subject": "NAME", "Schema": '"string"'}, meddle=subject, then="Nothing was registered",
    ),
    "delete-version": Dialog(
        "subject_view.js", subject, "schemas?subject=NAME", ("Delete version",), "Delete version", "is deleted",
        {}, "NAME", lambda node, name: registry(node, "DELETE", f"/subjects/{name}/versions/1"), "NAME",
    ),
    "compatibility": Dialog(
        "subject_view.js", subject, "schemas?subject=NAME", ("BACKWARD",), "Save", "is NONE", {"Level": "NONE"},
        meddle=lambda node, name: registry(node, "PUT", f"/config/{name}", {"compatibility": "FULL"}),
        then="to FULL meanwhile",
    ),
    "create-user": Dialog(
        "access_changes.js", nothing, "access", ("Create user",), "Create", "NAME is created",
        {"Name": "NAME", "Password": "a long password"}, meddle=user, then="exists",
    ),
    "set-secret": Dialog(
        "access_changes.js", user, "access", (("Users", "Password"),), "Set password", "has a new password",
        {"Password": "another password"}, meddle=deleting("/users/NAME"), then="NAME",
    ),
    "delete-user": Dialog(
        "access_changes.js", user, "access", (("Users", "Delete"),), "Delete user", "NAME is deleted",
        {}, "NAME", deleting("/users/NAME"), "NAME",
    ),
    "add-acl": Dialog(
        "access_changes.js", acl, "access", ("Add ACL",), "Add", "NAME may read topic other, from anywhere",
        {"User": "NAME", "Name": "other"},
    ),
    "remove-acl": Dialog(
        "access_changes.js", acl, "access", (("ACLs", "Remove"),), "Remove ACL", "NAME may read topic NAME",
        {}, "NAME", remove_acls, "Nothing was removed",
    ),
    "set-quota": Dialog(
        "access_changes.js", nothing, "access", ("Set quota",), "Set", "write 4.1 MB/s",
        {"Name": "NAME", "Write": "4.1"}, meddle=quota, then="changed this quota meanwhile",
    ),
    "remove-quota": Dialog(
        "access_changes.js", quota, "access", (("Quotas", "Remove"),), "Remove quota", "Removed the quota",
        meddle=lambda node, name: quota(node, name, 5_000_000), then="changed this quota meanwhile",
    ),
    "access-control": Dialog("access_changes.js", acl, "access", ("Report",), "Change", "is set to “report”"),
    "api-deletion": Dialog(
        "trial.js", topic, "docs?operation=deleteKafkaTopic", ("Send: this changes the cluster",), "Send", ": 204",
        {}, "NAME", add_records, "up to 6 records",
    ),
}
# fmt: on


async def visit(tab, node, case, name):
    """Prepare the cluster and open the dialog's page. Return a function that finds the button that opens the dialog."""
    if inspect.isawaitable(prepared := case.prepare(node, name)):
        await prepared
    await tab.set_viewport_size({"width": 1280, "height": 1600})  # tables draw only the rows in view
    await tab.goto(f"{address(node)}/{case.page.replace('NAME', name)}")

    def find(opener):
        if isinstance(opener, str):
            return button(tab, opener).first
        table, label = opener
        rows = tab.get_by_role("grid", name=table, exact=True).get_by_role("row")
        return button(rows.filter(has_text=re.compile(f"(?<!other-){name}")), label)

    async def reach():
        if case.source == "trial.js":
            await tab.locator("input[name=topic]").fill(name)
        for opener in case.openers[:-1]:
            await find(opener).press("Enter")
        return find(case.openers[-1])

    return reach


def with_name(typed, name):
    return {label: text.replace("NAME", name) for label, text in typed.items()}
