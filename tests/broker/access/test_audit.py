"""What the log says of refusals and of administrative changes."""

import json
from contextlib import suppress
from typing import get_args

import pytest
from structlog.testing import capture_logs

from broker.access.audit import LINES_A_CLIENT, LINES_A_MINUTE, REQUESTER, Audit, FailedLogin
from broker.access.changes import _CHANGES, audited, change_of, old_fields
from broker.access.identity import Identity
from metadata import requests
from metadata.access.access_state import AccessControl
from metadata.access.acls import Acl, AclEntry, Operation, PatternType, Permission, ResourcePattern, ResourceType
from metadata.access.client_quotas import QuotaEntity, QuotaKey
from metadata.requests import (
    BARRIER,
    AlterAclsRequest,
    AlterConfigsRequest,
    ConfigChange,
    CreateTopicRequest,
    ElectLeadersRequest,
    PartitionName,
    SetAccessControlRequest,
)
from tests.metadata.harness.world import World
from wire.errors import ErrorCode, RefusedError

ALICE, BOB = Identity("User:alice", "10.0.0.1"), Identity("User:bob", "10.0.0.2")


class Log:
    """An audit on a clock that the test moves."""

    def __init__(self):
        self.now_s = 0.0
        self.timers = []
        self.audit = Audit(
            now_s=lambda: self.now_s, set_timer=lambda delay_s, call: self.timers.append((self.now_s + delay_s, call))
        )

    def refuse(self, identity=ALICE, name="orders", control=AccessControl.ON):
        """The events of one refusal."""
        with capture_logs() as events:
            self.audit.refused(identity, Operation.READ, ResourceType.TOPIC, name, control=control)
        return events

    def wait(self, seconds):
        """The events of the next so many seconds."""
        until_s = self.now_s + seconds
        with capture_logs() as events:
            while due := [timer for timer in self.timers if timer[0] <= until_s]:
                self.timers.remove(due[0])
                self.now_s = due[0][0]
                due[0][1]()
        self.now_s = until_s
        return events


def test_a_refusal_says_who_from_where_and_what():
    assert Log().refuse() == [
        {
            "event": "access refused",
            "log": "audit",
            "log_level": "warning",
            "principal": "User:alice",
            "host": "10.0.0.1",
            "operation": "READ",
            "resource_type": "TOPIC",
            "name": "orders",
        }
    ]
    (event,) = Log().refuse(control=AccessControl.REPORT)
    assert event["event"] == "access would be refused"


def test_a_client_that_tries_again_is_counted():
    log = Log()
    log.refuse()
    for _ in range(99):
        assert log.refuse() == []
    assert len(log.refuse(BOB)) == 1
    (event,) = log.wait(700)
    assert (event["principal"], event["repeated"]) == ("User:alice", 99)
    assert log.wait(3600) == []
    assert log.timers == [], "nothing is left to count"
    assert len(log.refuse()) == 1, "it is news again"


def test_many_refusals_leave_space_for_those_of_others_and_are_counted():
    log = Log()
    logged = sum(len(log.refuse(name=f"guess-{number}")) for number in range(1000))
    assert logged == LINES_A_CLIENT
    assert len(log.refuse(BOB)) == 1
    for number in range(1000):
        logged += len(log.refuse(Identity(f"User:{number}", "10.0.0.3")))
    assert logged == LINES_A_MINUTE - 1
    (event,) = log.wait(60)
    assert (event["event"], event["count"]) == ("refusals left out of the log", 2001 - LINES_A_MINUTE)
    assert len(log.refuse(name="guess-999")) == 1, "its turn comes"


def test_failed_logins_are_counted_too_and_are_no_missing_rights():
    log = Log()
    failed = FailedLogin("10.0.0.9", "USERS", "PLAIN", "alice", "wrong user name or password")
    with capture_logs() as events:
        for _ in range(5):
            log.audit.login_failed(failed)
    assert [one["event"] for one in events] == ["login failed"]
    log.refuse()
    assert [one.principal for one in log.audit.refusals()] == ["User:alice"]
    assert 4 in [one.get("repeated") for one in log.wait(700)]


@pytest.fixture
def _by_alice():
    token = REQUESTER.set(ALICE)
    yield
    REQUESTER.reset(token)


EMPTY = World().image


def change(request, error=None, image=EMPTY):
    """The events of an administrative request."""
    with capture_logs() as events, suppress(RefusedError, KeyboardInterrupt), audited(change_of(request, image)):
        if error is not None:
            raise error
    return [{key: value for key, value in one.items() if key not in {"log", "log_level"}} for one in events]


@pytest.mark.usefixtures("_by_alice")
def test_an_administrative_change_is_logged_with_its_outcome():
    who = {"event": "administrative change", "principal": "User:alice", "host": "10.0.0.1"}
    create = CreateTopicRequest(name="orders")
    assert change(create) == [who | {"change": "create topic", "name": "orders", "outcome": "done"}]
    (event,) = change(create, RefusedError(ErrorCode.TOPIC_ALREADY_EXISTS, ""))
    assert event["outcome"] == "TOPIC_ALREADY_EXISTS"
    (event,) = change(create, KeyboardInterrupt())
    assert event["outcome"] == "unknown", "the client went away"
    acl = Acl(
        ResourcePattern(ResourceType.TOPIC, PatternType.PREFIXED, "or"),
        AclEntry("User:bob", "10.0.0.9", Operation.READ, Permission.ALLOW),
    )
    (event,) = change(AlterAclsRequest(added=(acl,)))
    assert event["added"] == ["ALLOW User:bob READ TOPIC or* from 10.0.0.9"]
    (event,) = change(ElectLeadersRequest(partitions=(PartitionName(name="t", partition=1),)))
    assert (event["partitions"], event["election"]) == (["t-1"], "PREFERRED")
    (event,) = change(SetAccessControlRequest(control=AccessControl.ON))
    assert event["control"] == "on"


@pytest.mark.usefixtures("_by_alice")
def test_values_of_settings_stay_out_of_the_log():
    secret = AlterConfigsRequest(name="t", changes=(ConfigChange(name="a.password", value="hunter2"),))
    (event,) = change(secret)
    assert event["configs"] == ["a.password"]
    assert "hunter2" not in str(event)


@pytest.mark.usefixtures("_by_alice")
def test_the_log_has_old_values_within_a_bound_and_without_secrets():
    world = World(brokers=1)
    world.upgrade()
    world.create("t", (1,), retention_ms="5", segment_ms="6")
    command = (ConfigChange(name="sasl.kerberos.kinit.cmd", value="echo hunter2 | kinit"),)
    world.ask(requests.AlterBrokerConfigsRequest(broker_id=1, changes=command))
    delays = (ConfigChange(name="share.retry.delays.ms", value="7"),)
    world.ask(requests.AlterGroupConfigsRequest(group_id="g", changes=delays))

    def old(request):
        return change(request, image=world.image)[0]["old"]

    changes = tuple(ConfigChange(name=name, value="9") for name in ("retention.ms", "retention.bytes"))
    named = {"retention.ms": "5", "retention.bytes": None}
    assert old(AlterConfigsRequest(name="t", changes=changes)) == named
    assert old(AlterConfigsRequest(name="t", changes=changes, replaces=True)) == named | {"segment.ms": "6"}
    assert old(requests.DeleteTopicRequest(name="t")) == {"retention.ms": "5", "segment.ms": "6"}
    assert old(requests.AlterGroupConfigsRequest(group_id="g", changes=delays)) == {"share.retry.delays.ms": "7"}
    assert "hunter2" not in str(old(requests.AlterBrokerConfigsRequest(broker_id=1, changes=command)))
    many = old_fields(((f"{'t' * 249}-{number}", 2**62) for number in range(10_000)), 10_000)
    assert (many["old_count"], 15_000 < len(json.dumps(many)) < 16_100) == (10_000, True)


@pytest.mark.usefixtures("_by_alice")
def test_the_log_has_old_quotas_and_switches_and_the_name_of_a_topic_that_is_deleted_by_id():
    world = World(brokers=1)
    world.upgrade()
    world.create("t", (1,))
    quota = QuotaEntity(user="bob", client_id=""), {QuotaKey.PRODUCER_BYTE_RATE: 5.0}
    for request, old in (
        (
            requests.AlterClientQuotasRequest(quotas=(quota,)),
            {"user=bob client_id= producer_byte_rate": 5},
        ),
        (requests.SetReplicationThrottleRequest(bytes_per_s=10**6), {"bytes_per_s": 10**6}),
        (SetAccessControlRequest(control=AccessControl.REPORT), {"control": "report"}),
    ):
        world.ask(request)
        assert change(request, image=world.image)[0]["old"] == old
    by_id = requests.DeleteTopicRequest(topic_id=world.image.topic_ids["t"])
    assert change(by_id, image=world.image)[0]["name"] == "t"


@pytest.mark.usefixtures("_by_alice")
def test_what_changes_nothing_is_not_logged():
    assert change(CreateTopicRequest(name="t", validate_only=True)) == []
    assert change(CreateTopicRequest(name="__consumer_offsets", internal=True)) == []
    assert change(BARRIER) == []


def test_what_the_node_does_by_itself_is_no_administration():
    assert change(CreateTopicRequest(name="t")) == []


def test_every_administrative_request_has_its_fields():
    """A new kind of request is audited, or listed here as one that only brokers send."""
    of_brokers = {
        requests.LostReplicasRequest,
        requests.ReturnedReplicasRequest,
        requests.AlterPartitionRequest,
        requests.AllocateProducerIdsRequest,
        requests.RegistrationRequest,
        requests.Heartbeat,
        requests.ChangeRemoteRequest,
    }
    assert set(_CHANGES) | of_brokers == set(get_args(requests.AdminRequest))
