"""A bug that a client has met stops the node only if the node's state may be wrong (L11)."""

import importlib
import inspect
from types import FunctionType

import pytest
from structlog.testing import capture_logs

from api.http.protocol.errors import ApiError
from broker.errors import OutcomeUnknownError
from broker.health import client_bugs
from broker.health.client_bugs import ClientBugs
from logstore.partition_log import PartitionLog
from runtime.tls.transport import SharedBuffersError
from wire.errors import ErrorCode, RefusedError

pytestmark = pytest.mark.plants_bug

APPEND = "logstore.partition_log.append"
CONNECTION = "api.kafka.connection._handle"


def raised(error, *frames):
    """Return the error after it has passed through these functions, of which the last raises it."""

    def call():
        raise error

    for frame in reversed(frames):
        module, _, function = frame.rpartition(".")
        code = (lambda: inner()).__code__.replace(co_name=function)  # noqa: F821, PLW0108 - a global of the new function
        call = FunctionType(code, {"__name__": module, "inner": call})
    with pytest.raises(type(error)):
        call()
    error.__traceback__ = error.__traceback__.tb_next
    return error


class Node:
    def __init__(self):
        self.now_s = 0.0
        self.stops = []
        self.bugs = ClientBugs(1, self.stops.append, lambda: self.now_s)
        self.bugs.is_strict = False

    def stops_at(self, bug):
        self.bugs.report(bug)
        assert len(self.stops) + self.bugs.count == 1
        return bool(self.stops)


@pytest.mark.parametrize(
    ("kind", "frames", "stops"),
    [
        (AssertionError, ["aiohttp.web_protocol.start"], False),
        (AssertionError, [CONNECTION, "wire.frames.split"], False),
        (AssertionError, ["kraft_log.core.release.version"], False),
        (AssertionError, ["broker.steps.begin", "api.kafka.metadata.answer"], False),
        (AssertionError, [CONNECTION, "broker.groups.host.join"], True),
        (AssertionError, [CONNECTION, "logstore.log.log_reader.read_slice"], True),
        (AssertionError, ["api.http.app.f", "kraft.threaded_quorum.propose"], True),
        (AssertionError, ["broker.node.admin", "metadata.applying.apply.apply"], True),
        (AssertionError, [CONNECTION, APPEND, "wire.record_batch.stamp"], True),
        (AssertionError, ["api.kafka.flow.bytes_in_flight.change"], True),
        (AssertionError, ["api.http.protocol.in_flight.release"], True),
        (AssertionError, ["api.kafka.login.login.authenticate", "broker.access.passwords.check"], False),
        (AssertionError, ["broker.fetches.fetch_set.look_up", "broker.access.authorizer.may", "metadata.x.y"], False),
        (KeyError, [CONNECTION, "broker.groups.host.join"], False),
        (KeyError, [CONNECTION, "api.kafka.flow.bytes_in_flight.change"], True),
        (KeyError, [CONNECTION, "broker.replication.leader.on_fetch"], True),
        (KeyError, [CONNECTION, "logstore.append_rules.check_append"], False),
        (KeyError, [CONNECTION, "logstore.partition_log.read"], False),
        (KeyError, [CONNECTION, APPEND, "wire.record_batch.stamp"], True),
        (KeyError, [CONNECTION, "broker.replication.replica_writes._announce", "broker.purgatory.advance"], True),
        (KeyError, [CONNECTION, "broker.replication.replica_role._show_high_watermark", "broker.groups.shard.f"], True),
        (MemoryError, [CONNECTION, "logstore.partition_log.truncate_to"], True),
        (SharedBuffersError, ["api.kafka.login.login.authenticate", "runtime.tls.transport.write"], True),
    ],
)
def test_l11_the_frames_of_a_bug_decide_whether_the_node_stops(kind, frames, stops):
    assert Node().stops_at(raised(kind(), *frames)) == stops


@pytest.mark.parametrize("link", ["__cause__", "__context__"])
def test_l11_a_later_error_does_not_hide_a_broken_invariant(link):
    later = raised(RuntimeError(), CONNECTION)
    setattr(later, link, ExceptionGroup("", [KeyError(), raised(AssertionError(), "logstore.segments.segment.f")]))
    assert Node().stops_at(later)


def test_l11_an_assertion_counts_with_the_frames_of_the_error_that_has_replaced_it():
    later = raised(ValueError(), CONNECTION, "broker.groups.host.join")
    later.__cause__ = raised(AssertionError(), "wire.codec.decode")
    assert Node().stops_at(later)


@pytest.mark.parametrize(
    "expected",
    [RefusedError(ErrorCode.INVALID_RECORD, ""), OutcomeUnknownError(ErrorCode.REQUEST_TIMED_OUT, ""), OSError()],
)
def test_a_bug_in_the_handling_of_a_refused_append_stops_nothing(expected):
    bug = raised(KeyError(), CONNECTION)
    bug.__context__ = raised(expected, APPEND)
    expected.__context__ = bug  # a cycle must not hang the check
    assert not Node().stops_at(bug)


def test_a_bug_in_the_handling_of_a_full_count_of_bytes_stops_nothing():
    bug = raised(KeyError(), "api.http.app.f")
    bug.__context__ = raised(ApiError(429, 42901, "too many bytes"), "api.http.protocol.in_flight.check")
    assert not Node().stops_at(bug)


@pytest.mark.parametrize(
    ("frames", "stops"),
    [
        (["asyncio.events._run", "asyncio.selector_events._write_ready"], False),
        (["asyncio.events._run", "api.kafka.connection._write_answers", "broker.groups.host.join"], False),
        (["runtime.background.timer._run", "api.http.listener._check_connections"], False),
        (["broker.async_purgatory._expire", "broker.purgatory._complete", "broker.fetches.fetch_set.f"], False),
        (["asyncio.events._run", "broker.reconciler._work"], True),
        (["broker.reconciler._work", "broker.purgatory.fail", "api.kafka.records.produce.f"], True),
        (["runtime.background.timer._run", "broker.replication.fetcher._end_long_poll"], True),
        (["broker.async_purgatory._expire", "broker.purgatory.expire"], True),
        (["api.process.garbage_collection.f"], True),
        (["broker.a_later_module.f"], True),
    ],
)
def test_l11_a_bug_in_a_callback_that_serves_no_client_stops_the_node(frames, stops):
    node = Node()
    node.bugs.on_loop_error(None, {"message": "in a callback", "exception": raised(KeyError(), *frames)})
    assert (len(node.stops), node.bugs.count) == (stops, not stops)


@pytest.mark.parametrize(
    ("kind", "frame", "stops"),
    [
        (KeyError, "broker.groups.group.f", False),
        (AssertionError, "broker.groups.group.f", True),
        (KeyError, APPEND, True),
    ],
)
def test_l11_a_reload_is_not_enough_after_an_assertion_or_a_bug_in_a_log(kind, frame, stops):
    node = Node()
    node.bugs.report_reload(raised(kind(), "broker.coordination.shard.execute", frame), "a shard", "billing")
    assert (len(node.stops), node.bugs.reloads_count, node.bugs.count) == (stops, not stops, 0)


def test_a_bug_that_fails_a_connection_and_its_waiting_request_counts_once():
    node = Node()
    bug = raised(KeyError(), "aiohttp.web_protocol.data_received")
    node.bugs.on_loop_error(None, {"message": "in a callback", "exception": bug})
    node.bugs.report(bug)
    assert (node.stops, node.bugs.count) == ([], 1)
    node.bugs.report(raised(KeyError(), "aiohttp.web_protocol.data_received"))
    assert node.bugs.count == 2


def test_a_stored_exception_stays_in_health_while_it_fails_requests():
    node = Node()
    bug = raised(KeyError(), "api.http.app.f")
    node.bugs.report(bug)
    node.now_s += 2 * 3600
    node.bugs.report(bug)
    assert len(node.bugs.findings()) == 1


def test_every_bug_stops_a_node_of_the_simulator_or_a_test():
    stops = []
    ClientBugs(1, stops.append, lambda: 0).report(raised(KeyError(), "api.http.app.f"))
    assert len(stops) == 1


def test_each_kind_of_bug_is_logged_once_a_minute_and_health_shows_it_for_an_hour():
    node = Node()
    assert node.bugs.findings() == []
    with capture_logs() as logged:
        for second in range(121):
            node.now_s = second
            node.bugs.report(raised(KeyError(f"secret {second}"), "api.http.app.f"))
        node.bugs.report(raised(IndexError("secret"), "api.http.app.f"))
    assert [line["bugs_count"] for line in logged] == [1, 61, 121, 122]
    node.now_s = 120 + 3599
    (finding,) = node.bugs.findings()
    assert "IndexError" in finding.text
    assert "secret" not in finding.text
    node.now_s += 1
    assert node.bugs.findings() == []


@pytest.mark.parametrize("names", ["OWNERS_OF_STATE", "SCHEDULERS", "CLIENT_CALLBACKS", "CHANGES", "ACCESS_CHECKS"])
def test_the_rule_names_only_code_that_exists(names):
    for place in getattr(client_bugs, names):
        try:
            importlib.import_module(place)
        except ModuleNotFoundError:
            module, _, function = place.rpartition(".")
            assert f"def {function}(" in inspect.getsource(importlib.import_module(module)), place


READS_OF_A_LOG = {
    "aborted_ranges", "aborted_transactions", "check_producers", "coordinator_epoch_of", "duplicate_of",
    "expired_ends", "fits_active_segment", "has_open_transaction", "held_sizes",
    "known_producers", "load_next_timestamp",
    "may_have_guessed_abort", "newest_timestamp_ms", "offset_for_timestamp", "open_transactions", "read",
    "readable_end_offset",
}  # fmt: skip


def test_l11_each_method_of_a_log_is_a_known_read_or_stops_the_node_at_any_bug():
    methods = {name for name, value in vars(PartitionLog).items() if callable(value) and not name.startswith("_")}
    survived = {name for name in methods if not Node().stops_at(raised(KeyError(), f"logstore.partition_log.{name}"))}
    assert survived == READS_OF_A_LOG, "add a method that changes the log to CHANGES"
