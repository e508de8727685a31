"""The recipes of docs/operate/, typed into a shell as they stand there, on real nodes."""

import contextlib
import errno
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
from pathlib import Path

import confluent_kafka
import pytest

from tests.faults.harness.clients.client import Client
from tests.faults.harness.cluster import KRAFT
from tests.faults.harness.disks.preload import DATA, METADATA, FailingCalls
from tests.faults.operator.manual import quoted, recipe, recipes
from tests.logstore.harness.owner import copied
from tests.ports import claim_cluster_ports
from tests.waiting import wait_until

pytestmark = [pytest.mark.regression, pytest.mark.timeout(400)]


def day(name: str) -> list[str]:
    return [f"{name}-{number}" for number in range(1, 31)]


class Shell:
    """The operator's terminal, who answers yes to every question."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._environment = {name: text for name, text in os.environ.items() if not name.startswith(("KRAFT", "KAFKA"))}
        (folder / "bin").mkdir()
        (folder / "bin/kraft").write_text(f'#!/bin/sh\nexec {KRAFT} --yes "$@"\n')
        (folder / "bin/kraft").chmod(0o755)
        self._environment["PATH"] = f"{folder}/bin:{os.environ['PATH']}"

    def __call__(self, *lines: str, may_fail: bool = False) -> str:
        """Run the lines; returns their stdout. What they leave in the background is ended."""
        script = "\n".join(f"{{ {line.strip()}\n}}; [ $? = 0 ]" for line in lines)  # -e alone misses `a && b`
        out, err = self.folder / "stdout", self.folder / "stderr"
        with out.open("w") as stdout, err.open("w") as stderr:
            shell = subprocess.Popen(
                ["bash", "-e", "-o", "pipefail", "-c", script],
                cwd=self.folder, env=self._environment, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr,
                process_group=0,
            )  # fmt: skip
        try:
            shell.wait(200)
        finally:
            subprocess.run(["bash", "-c", f"kill -9 -- -{shell.pid}"], capture_output=True, check=False)
            shell.wait()  # after a timeout, its ResourceWarning would fail a later test
        assert may_fail or shell.returncode == 0, f"{lines}\n{out.read_text()[-2000:]}\n{err.read_text()[-3000:]}"
        if "--any-port" in script and not may_fail:
            claim_cluster_ports(self.folder / "kraft-data")
        return out.read_text()

    def write(self, topic: str, name: str, options: str = "") -> None:
        self(f"seq -f '{name}-%g' 30 | kraft produce {topic} {options}")

    def read(self, topic: str) -> list[str]:
        return sorted(self(f"kraft consume {topic} --from-beginning").split())

    def await_status(self, words: str = "All well", *alternatives: str) -> None:
        def is_said() -> bool:
            status = self("kraft status", may_fail=True)
            return any(one in status for one in (words, *alternatives))

        try:
            wait_until(is_said, f"status says {words}", timeout_s=90)
        except AssertionError as error:
            error.add_note((self.folder / "stdout").read_text())
            raise

    def begin(self, nodes: int, *creations: str) -> None:
        """A cluster with a backup of Monday's records in `orders`, and Tuesday's since."""
        self(f"kraft up -n {nodes} --any-port", "kraft topic create orders -p 3", *creations)
        self.write("orders", "monday")
        self(recipe("Back up"))
        self.write("orders", "tuesday")

    def expect(self, *days: str, topic: str = "orders") -> None:
        """The cluster gets well, takes writes in each partition, and serves exactly these days' records."""
        self.await_status()
        assert self.read(topic) == sorted(record for name in days for record in day(name))
        self(*(f"kraft produce {topic} -p {partition} later" for partition in range(3)))
        assert self.read(topic).count("later") == 3


@pytest.fixture
def shell(tmp_path):
    shell = Shell(tmp_path)
    yield shell
    shell("kraft down", may_fail=True)


def test_a_killed_node_comes_back_and_leads_again(shell):
    shell.begin(3)
    os.kill(int((shell.folder / "kraft-data/node-2/pid").read_text().split()[0]), signal.SIGKILL)
    shell.await_status("under-replicated")
    shell(quoted("A node is killed", "kraft up"))
    shell.expect("monday", "tuesday")
    shell(quoted("A node is killed", "kraft partition transfer-leader"))
    assert {row["leader_id"] for row in json.loads(shell("kraft partition list --format json"))} == {1, 2, 3}


def open_transaction(shell):
    """One node with Monday's records behind an open transaction; returns its producer."""
    kafka = json.loads(shell("kraft up --any-port --format json"))["nodes"][0]["kafka"]
    shell("kraft topic create orders -p 3")
    producer = confluent_kafka.Producer({"bootstrap.servers": kafka, "transactional.id": "ID", "log_level": 0})
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce("orders", b"open", partition=0)
    assert producer.flush(30) == 0
    shell.write("orders", "monday", "-p 0")
    return producer


def test_readers_go_on_after_the_abort_of_a_dead_producers_transaction(shell):
    _producer = open_transaction(shell)
    assert "ID" in shell(quoted("A producer has died", "kraft transaction list --open")).splitlines()[1]
    shell(quoted("A producer has died", "kraft transaction abort ID"))
    wait_until(lambda: shell.read("orders"), "the abort marker is written")
    shell.expect("monday")
    assert sorted(
        {json.loads(line)["value"] for line in shell("kraft log export orders").splitlines()} - {"later"}
    ) == sorted(day("monday"))


def test_a_transaction_that_its_coordinator_has_lost_is_aborted_by_hand(shell):
    _producer = open_transaction(shell)
    shell("kraft down", "rm -r kraft-data/node-1/data/__transaction_state-*", recipe("A lost log directory"))
    hanging = quoted("A transaction hangs", "kraft transaction list --hanging")
    wait_until(lambda: "orphaned" in shell(hanging, may_fail=True), "it is reported", timeout_s=120)
    producer_id = re.search(r"--producer-id \d+", shell(f"{hanging} 2>&1", may_fail=True))[0]
    abort = quoted("The cause is `orphaned`", "kraft transaction abort --partition")
    shell(abort.replace("--producer-id 7", producer_id))
    shell.expect("monday")


def with_faults(calls: FailingCalls, command: str) -> str:
    try:
        return f"env {shlex.join(f'{name}={value}' for name, value in calls.environment().items())} {command}"
    except LookupError as error:
        pytest.skip(str(error))


@pytest.fixture
def disk_of_node_2(shell):
    """Three nodes, of which node 2 is stopped. It alone has the topic `single`, and its disk can fail."""
    shell.begin(3, "kraft topic create single -p 3 -r 1", "kraft partition move single --to 2")
    shell.write("single", "monday")
    shell("kraft down --node 2")
    with contextlib.closing(FailingCalls(shell.folder / "kraft-data/node-2")) as calls:
        yield calls


@pytest.mark.parametrize("fail", [FailingCalls.fail_writes, FailingCalls.fail_syncs])
def test_after_a_disk_error_others_lead_until_the_disk_is_repaired_and_the_node_restarted(shell, disk_of_node_2, fail):
    shell(with_faults(disk_of_node_2, "kraft up"))
    shell.await_status()
    shell("kraft partition transfer-leader --preferred")
    fail(disk_of_node_2, DATA, errno.EIO)
    shell.write("orders", "wednesday")
    wait_until(lambda: re.search(r"(?m)^ *2 +offline", shell("kraft broker list")), "the controller fences it")
    shell.await_status("node 2")
    url = json.loads(shell("kraft status --format json", may_fail=True))["nodes"][0]["http"]
    with Client("127.0.0.1", int(url.rpartition(":")[2]), timeout_s=60) as client:
        assert client.get("/v3/clusters/-/topics/single/partitions/0/records?offset=0").status == 503
    disk_of_node_2.heal()
    files = "find kraft-data/node-2/data -type f | sort | xargs md5sum"
    before = shell(files)
    shell.write("orders", "thursday")
    shell("kraft topic create later -p 3 -r 2", "kraft down --node 2")
    assert shell(files) == before, "it never writes there again"
    shell("kraft up")
    shell.expect("monday", "tuesday", "wednesday", "thursday")
    shell.expect("monday", topic="single")


def test_a_node_whose_metadata_disk_fails_stops_with_exit_code_1(shell, disk_of_node_2):
    disk_of_node_2.fail_syncs(METADATA, errno.EIO)
    node = with_faults(disk_of_node_2, "kraft node -c kraft-data/node-2/server.properties")
    ended = shell(f"{node} 2>&1 || echo exit code $?")
    assert ended.splitlines()[-1] == "exit code 1", ended
    assert "node-2/metadata" in ended, ended
    shell.write("orders", "wednesday")
    shell("kraft up")
    shell.expect("monday", "tuesday", "wednesday")


def test_the_last_log_directory_is_lost(shell):
    shell.begin(1)
    shell("kraft down", "rm -r kraft-data/node-1/data/*", recipe("A lost log directory"))
    shell.expect()


@pytest.mark.parametrize("loss", ["rm -r kraft-data/node-3/metadata", "rm -r kraft-data/node-3/{data,meta*}"])
def test_one_voter_loses_its_metadata(shell, loss):
    shell.begin(3)
    shell("kraft down --node 3", loss, recipe("A lost metadata directory"))
    shell.expect("monday", "tuesday")


def test_without_any_metadata_the_records_are_copied_into_a_new_cluster(shell):
    shell.begin(3)
    shell("kraft down", "rm -r kraft-data/node-*/metadata", "mv kraft-data old", "kraft up --any-port")
    shell(
        "kraft topic create orders -p 3", "kraft log export orders --data-dir old | kraft produce orders --input ndjson"
    )
    shell.expect("monday", "tuesday")


def test_a_damaged_only_replica_is_restored_from_an_older_backup_and_takes_writes(shell):
    shell("kraft up -n 2 --any-port", "kraft topic create access -p 3 -r 1", "kraft partition move access --to 2")
    shell("seq 100 | kraft produce access -p 2", recipe("Back up"))
    shell.write("access", "tuesday", "-p 2")
    (segment,) = shell.folder.glob("kraft-data/node-2/data/access-2.*/*.log")
    with segment.open("r+b") as file:
        file.seek(100)
        file.write(b"damage")
    assert "DAMAGED" in shell("kraft log verify access", may_fail=True)
    heading = "Restore a damaged partition from a copy"
    shell(recipe(heading))
    shell.await_status()
    export, produce = quoted(heading, "kraft log export"), quoted(heading, "kraft produce")
    shell(f"({export} || [ $? = 1 ]) | {produce}")
    assert shell.read("access") == sorted([*map(str, range(1, 101)), *day("tuesday")])


def test_an_accepted_loss_costs_only_its_batch_also_after_a_restart(shell):
    shell("kraft up --any-port", "kraft topic create access -p 3", "kraft produce access -p 2 doomed")
    shell.write("access", "monday", "-p 2")
    shell("kraft down", "sed -i s/doomed/Doomed/ kraft-data/node-*/data/access-2.*/*.log", "kraft up")
    shell("kraft consume access --from-beginning", may_fail=True)
    shell.await_status(quoted("Find the runbook", "are damaged, and"))
    shell(recipe("Accept the loss of a batch"), "kraft down", "kraft up")
    shell.await_status()
    shell.write("access", "tuesday", "-p 2")
    assert shell.read("access") == sorted(day("monday") + day("tuesday"))


def test_a_partition_with_a_hole_in_all_replicas_keeps_its_records_and_takes_writes_again(shell):
    shell("kraft up -n 3 --any-port", "kraft topic create access -p 1")
    shell.await_status()
    shell.write("access", "monday")
    shell("kill -9 $(cut -d ' ' -f 1 kraft-data/node-*/pid)", "kraft down")
    for segment in shell.folder.glob("kraft-data/node-*/data/access-0.*/*.log"):
        with segment.open("ab") as file:
            file.write(bytes(4096) + copied(range(40, 42), epoch=0))
    shell("kraft up")
    shell.await_status("lost the last replica")
    assert re.search(r"damage: \S*/data/access-0", shell("kraft log verify access", may_fail=True))
    assert "kraft partition repair access-0" in " ".join(shell("kraft status", may_fail=True).split())
    shell(*recipe("Accept the loss of a log's end").splitlines())
    shell.await_status()
    shell.write("access", "tuesday")
    assert shell.read("access") == sorted(day("monday") + day("tuesday"))


def test_all_directories_of_a_cluster_are_restored(shell):
    shell.begin(3)
    shell(*recipes("Restore everything"))
    shell.expect("monday")


@pytest.mark.parametrize("is_snapshot", [False, True])
def test_one_nodes_data_is_restored(shell, is_snapshot):
    shell.begin(3, "kraft topic create single -p 3 -r 1", "seq -f 'monday-%g' 30 | kraft produce single")
    if is_snapshot:
        pid = (shell.folder / "kraft-data/node-3/pid").read_text().split()[0]
        shutil.rmtree(shell.folder / "kraft-data.backup/node-3")
        shell(f"kill -STOP {pid}", "cp -a kraft-data/node-3 kraft-data.backup || true", f"kill -CONT {pid}")
        shell("kraft down --node 3", "kraft up")
    shell.write("orders", "wednesday")
    shell(recipe("Restore one node's data"))
    shell.expect("monday", "tuesday", "wednesday")
    shell.expect("monday", topic="single")


def test_a_running_cluster_is_backed_up_and_a_deleted_topic_is_restored(shell):
    shell("kraft up --any-port", "kraft topic create orders -p 3")
    shell.write("orders", "monday")
    shell(recipe("Back up a running cluster"), recipe("Nightly backups"))
    shell.write("orders", "tuesday")
    shell(recipe("Restore a topic"))
    shell.expect("monday", topic="old-orders")
    shell.expect("monday")


def test_metadata_is_restored_and_a_later_topic_is_brought_back(shell):
    shell("kraft up --any-port", "kraft topic create old -p 3 -c retention.ms=1", recipe("Back up"))
    shell(longer := "kraft topic config old -c retention.ms=30d", "kraft topic create orders -p 3")
    shell.write("old", "tuesday")
    shell.write("orders", "tuesday", "-k key -H name=value")
    shell("printf 'gone:-\\n\\377:\\376\\n' | kraft produce orders -K : --null-marker -")
    consume = "kraft consume orders --from-beginning --format ndjson"
    before = sorted(shell(consume).splitlines())
    assert "kraft quorum recover" in shell("kraft down", "echo > kraft-data/node-1/metadata/journal", "! kraft up 2>&1")
    *recovery, restart = recipes("Restore metadata")
    shell(*recovery, longer, restart)
    shell.expect("tuesday", topic="old")
    shell.await_status("set aside")
    assert "set-aside" in shell("kraft topic create orders -p 3", recipe("Write the records again"))
    assert sorted(shell(consume).splitlines()) == before
    shell(recipe("Delete the records"))
    wait_until(lambda: "set aside" not in shell("kraft status"), "the notice ends", timeout_s=90)


@pytest.mark.parametrize("nodes", [1, 3])
def test_metadata_of_a_cluster_with_logins_is_recovered_by_its_administrator_only(shell, nodes):
    def attempt(user: str, command: str) -> str:
        return shell(f"KRAFT_PASSWORD=password-of-{user} {command} --user {user} 2>&1 || echo exit code $?")

    def add(user: str) -> None:
        shell(f"echo password-of-{user} | kraft user create {user} --new-password-file -")
        shell(f"kraft acl grant {user} read,write orders")

    shell(f"kraft up -n {nodes} --any-port --secure --host localhost", "kraft topic create orders -p 3")
    add("alice")
    shell.write("orders", "monday")
    shell(recipe("Back up"))
    add("bob")
    shell.write("orders", "tuesday")
    shell("kraft down", "rm -r kraft-data/node-*/metadata")
    down, _, copy, up, *recovery, _ = "".join(recipes("Restore metadata")).splitlines()
    shell(down, *(copy.replace("node-1", f"node-{n}") for n in range(1, nodes + 1)), up)
    shell.await_status("kraft quorum recover")
    refused = attempt("alice", recovery[-1])
    assert "alter" in refused.lower(), refused
    assert "exit code" in refused, refused
    shell(*recovery)
    shell.expect("monday", "tuesday")
    assert "tuesday-30" in attempt("alice", "kraft consume orders --from-beginning")
    assert "exit code" in attempt("alice", "kraft topic create more"), "rights still apply"
    assert "exit code" in attempt("bob", "kraft consume orders --from-beginning"), "his creation is undone"


@pytest.mark.parametrize(("stops_first", "is_survivor_in_sync"), [(1, True), (3, False)])
def test_two_of_three_machines_are_restored(shell, stops_first, is_survivor_in_sync):
    heading = "Restore two of three machines"
    recovery, election = quoted(heading, "kraft quorum recover"), quoted(heading, "kraft partition transfer-leader")
    shell.begin(3)
    shell.await_status()
    shell(f"kraft down --node {stops_first}")  # it leaves the in-sync replicas, and the other two remain eligible
    shell(recipe(heading).replace("kraft status", "kraft status || true"))  # only this command may fail
    advice = "All well" if is_survivor_in_sync else "--unclean"
    shell.await_status(advice, recovery)
    if recovery in shell("kraft status", may_fail=True):
        shell(recovery)
    elif not is_survivor_in_sync:
        shell(election)
    shell.expect("monday", "tuesday")


def test_two_restored_machines_that_start_first_do_not_apply_their_older_retention(shell):
    shell("kraft up -n 3 --any-port", "kraft topic create orders -p 3 -c retention.ms=1", recipe("Back up"))
    shell(longer := "kraft topic config orders -c retention.ms=30d")
    shell.write("orders", "tuesday")
    restore, end_pause = recipes("Restore two of three machines")
    *copying, up, _ = restore.splitlines()
    shell(*copying, up.replace("kraft up", "kraft up --node 1 --node 2"), up)
    shell.await_status("kraft quorum recover")
    assert "End the pause" in shell("kraft quorum recover 2>&1")
    shell.await_status()
    shell(longer, end_pause)
    shell.expect("tuesday")
