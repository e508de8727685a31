"""One trial of the sweep for each kind of state that a bug can interrupt (L11)."""

import linecache
from types import FrameType

import pytest

from tests.simulation.exceptions.planting import before_each_line
from tests.simulation.exceptions.scenarios.groups import Classic, Commits
from tests.simulation.exceptions.scenarios.queues import HttpJobs, ShareConsumer
from tests.simulation.exceptions.scenarios.records import HttpWrites, Produce
from tests.simulation.exceptions.scenarios.services import Schedules, Schemas, Topics
from tests.simulation.exceptions.scenarios.transactions import Transactions
from tests.simulation.exceptions.trial import Trial
from tests.simulation.exceptions.world import simulated_world

pytestmark = pytest.mark.plants_bug

SHARD = "broker/coordination/shard.py"


def outcome_of(scenario: type, path: str, code: str, *, step: str | None = None, nodes_count: int = 1) -> str:
    """Raise an exception at the first line of this file that has `code`, and return the trial's outcome."""

    def visit(frame: FrameType) -> None:
        if step in (None, world.step) and code in linecache.getline(frame.f_code.co_filename, frame.f_lineno):
            trial.raise_at(frame)

    with simulated_world(nodes_count) as world:
        trial = Trial(world, scenario)
        world.run(trial.prepare(warms_up=False))
        world.run(trial.run(before_each_line(visit, path)))
    assert world.buggy_node_id is not None, f"the scenario runs no line of {path} with {code!r} any more"
    assert world.faults == []
    return trial.outcome()


@pytest.mark.parametrize("scenario", [ShareConsumer, pytest.param(HttpJobs, marks=pytest.mark.ci)])
def test_l11_a_queue_loses_no_job_to_a_bug_while_it_hands_out_jobs(scenario):
    assert outcome_of(scenario, "broker/shares/offset_runs.py", "self._runs.append(run)") == "reloaded"


def test_l11_a_deleted_group_keeps_no_offsets_after_a_bug_in_its_write():
    assert outcome_of(Commits, SHARD, "check_batches(buffer", step="delete group") == "reloaded"


@pytest.mark.ci
@pytest.mark.parametrize("code", ["check_batches(buffer", "pending.write.committed("])
@pytest.mark.parametrize(("scenario", "step"), [(Classic, "join 1"), (Transactions, "commit"), (Schedules, "create")])
def test_l11_a_bug_in_the_write_of_a_shard_blocks_no_other_client(scenario, step, code):
    assert outcome_of(scenario, SHARD, code, step=step) == "reloaded"


def test_l11_a_bug_in_the_reconciler_stops_the_node():
    assert outcome_of(Topics, "broker/reconciler.py", "self._reconcile(topic_id, partition)") == "stopped"


@pytest.mark.long
def test_l11_a_bug_while_the_first_dead_letter_gives_its_new_topic_a_leader_stops_the_node():
    assert outcome_of(ShareConsumer, "broker/reconciler.py", "self._proofs.settle(replica.key)") == "stopped"


def test_l11_a_bug_in_the_lock_of_the_registry_blocks_no_registration():
    assert outcome_of(Schemas, "broker/schemas/coordinator.py", "self._fair_lock.release()") == "reloaded"


def test_l11_a_bug_in_the_record_link_blocks_no_forwarded_write():
    code = "self._loop.call_soon(self.flush)"
    assert outcome_of(HttpWrites, "broker/calls/record_connection.py", code, nodes_count=3) == "retried"


@pytest.mark.parametrize(
    ("path", "code"),
    [
        ("api/kafka/login/login.py", "login = cls("),
        pytest.param("api/connection_count.py", "self._by_address[slot.address] -= 1", marks=pytest.mark.ci),
    ],
)
def test_l11_a_bug_in_a_connection_leaks_no_slot(path, code):
    assert outcome_of(Commits, path, code) == "retried"


def test_l11_a_bug_around_the_count_of_bytes_leaves_that_count_right():
    code = "self._fetches.memory.change(size_bytes"
    assert outcome_of(Produce, "broker/fetches/partition_fetches.py", code, nodes_count=3) == "retried"


@pytest.mark.ci
def test_l11_a_bug_inside_the_count_of_bytes_stops_the_node_at_once():
    assert outcome_of(HttpWrites, "api/http/protocol/in_flight.py", "self.body_bytes += count") == "stopped"
