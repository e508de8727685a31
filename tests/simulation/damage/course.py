"""Runs in which disks damage all replicas of every partition, each in another batch, while all features work (S18).

No operator repairs anything. The scrub's week lasts a few seconds, and finds what no client reads. In the end one node
restarts with damaged headers and lost files, and then leads a topic whose records expire and are trimmed (S21).
"""

from collections import Counter
from functools import partial
from random import Random
from unittest.mock import patch

from broker.repair import scrubber
from broker.replication.replica import ACKS_LEADER
from logstore.partition_log import PartitionLog
from tests.broker.replication.model_checkers import ViolationError
from tests.faults.harness.disks.bit_rot import HEADER_BYTES, MAGIC_AT, batch_spans, choose_bits
from tests.simulation.damage.orders import VALUES, Orders
from tests.simulation.everything.course import EverythingCourse
from tests.simulation.everything.ledger import TIERED
from tests.simulation.harness.course import Course

ROUNDS = 2
REPAIRED_WITHIN_S = 60.0
RETENTION_MS = 10_000


def fast_scrub(pass_interval_ms: int = 4_000):
    return patch.multiple(scrubber, START_DELAY_S=1.0, POLL_INTERVAL_S=1.0, PASS_INTERVAL_MS=pass_interval_ms)


class DamageCourse(EverythingCourse):
    def check_set_aside(self) -> None:
        """Without effect: a crash of all nodes may set uncommitted records aside."""

    async def run(self) -> None:
        cluster, rng = self._cluster, Random(f"{self._cluster.seed} damage")
        cluster.settings += ("log.scrub.max.bytes.per.second=100000000",)
        with fast_scrub():
            await self._begin(is_tiered_late=False)
            for _ in range(ROUNDS):
                await cluster.run_for(2.0)
                flipped = self._flip_bits(rng)
                if len(cluster.node_ids) > 3:
                    await self._move(rng)
                self._nemesis.begin()
                await cluster.run_for(5.0)
                self._nemesis.end()
                await self._await_repairs(flipped)
            await self._damage_one_node(rng)
            self._clients.stop()
            await self._replicas.check_command()

    async def _await_repairs(self, flipped: list[tuple[int, str, bytes]]) -> None:
        cluster = self._cluster
        await cluster.until(partial(self._is_repaired, flipped), "all repaired", REPAIRED_WITHIN_S, promise="S18")
        for node in cluster.nodes().values():  # as if the day of the warning `disk_failing` had passed
            node.repairs.history._failures.clear()
        await self._settle()

    async def _damage_one_node(self, rng: Random) -> None:
        cluster, orders = self._cluster, Orders(self._cluster)
        await orders.begin()
        await orders.run(f"-y topic trim orders -p 0 -o {rng.randrange(1, 15)}")
        await orders.run(f"-y topic config orders -c retention.ms={RETENTION_MS}")
        for value in VALUES[:12]:
            await cluster.run_for(0.3)
            await orders.write(value)
        await orders.checkpoint()
        logs = [replica.log for replica in cluster.nodes()[1].replicas() if len(replica.log.segments) > 1]
        cluster.kept_down.add(1)
        rng.choice([cluster.kill, cluster.fail_power])(1)
        flipped = [(1, *found) for log in logs if (found := self._damage_closed_segment(log, rng))]
        cluster.kept_down.remove(1)
        cluster.start(1)
        await cluster.run_for(2.0)
        await cluster.kraft("partition", "transfer-leader", "orders-0", "--to", "1", killed_after_s=2.0)
        await self._await_repairs(flipped)

    def _damage_closed_segment(self, log: PartitionLog, rng: Random) -> tuple[str, bytes] | None:
        """Damage a file of a stopped node. Return its path and its new content if a bit has flipped."""
        disk = self._cluster.machines[1].disk
        closed = [one for one in log.segments if one.next_offset > log.log_start_offset][:-1]
        paths = [one.file.path for one in closed if one.size_bytes and disk.status(one.time_index.path)]
        if not (paths := [path for path in paths if disk.status(path)]):
            return None
        path, how = rng.choice([paths[0], *paths]), rng.choice(["header", "header", "removed", "shortened"])
        self._cluster.say(f"damage on node 1 in {path}: {how}")
        self._cluster.ledger.counts[f"damage: {how}"] += 1
        file = disk.file(path)
        position = rng.choice([*batch_spans(file.live)]).position
        if how == "removed":
            disk.unlink(path)
        elif how == "shortened":
            del file.live[rng.choice([0, position, position + 1]) :]
        else:
            file.live[position + rng.choice([11, *range(MAGIC_AT, HEADER_BYTES)])] ^= 1 << rng.randrange(8)
        file.sync()
        return (path, bytes(file.live)) if how == "header" else None

    def _flip_bits(self, rng: Random) -> list[tuple[int, str, bytes]]:
        """Return the node, the path and the new beginning of each damaged file."""
        cluster, flipped = self._cluster, []
        for topic in cluster.watch.image.topics.values():
            for index, state in enumerate(topic.partitions):
                logs = {one: cluster.nodes()[one].replica(topic.topic_id, index).log for one in state.in_sync_replicas}
                files = {
                    one: {
                        (one, path): bytes(log.disk.storage.file(path).durable)
                        for path in (s.file.path for s in log.segments)
                    }
                    for one, log in logs.items()
                }
                end = min(min(log.compaction.written_point.offset, log.high_watermark) for log in logs.values())
                offsets = range(max(log.log_start_offset for log in logs.values()), end)
                is_compacted = logs[state.leader].may_have_holes
                for (node_id, path), at, mask in choose_bits(files, offsets, rng, is_compacted=is_compacted):
                    file = cluster.machines[node_id].disk.file(path)
                    file.live[at] ^= mask
                    file.durable[at] ^= mask
                    flipped.append((node_id, path, bytes(file.live)))
                    cluster.say(f"a bit flips on node {node_id} in {path} at {at}")
        cluster.ledger.counts["flipped bits"] += len(flipped)
        return flipped

    async def _move(self, rng: Random) -> None:
        targets = ",".join(map(str, rng.sample(self._cluster.node_ids, 3)))
        await self._cluster.kraft("partition", "move", f"{TIERED}:0", "--to", targets, killed_after_s=0.3)

    def _is_repaired(self, flipped: list[tuple[int, str, bytes]]) -> bool:
        disks = {node_id: machine.disk for node_id, machine in self._cluster.machines.items()}
        if any(disks[one].status(path) and disks[one].file(path).live.startswith(bad) for one, path, bad in flipped):
            return False
        return self._cluster.is_ready() and not any(node.repairs.damaged for node in self._cluster.nodes().values())


class DivergedDonorCourse(Course):
    """A former leader has another batch of the same size at the offset that is damaged on all other replicas."""

    def outcomes(self) -> Counter[str]:
        return Counter(ok=len(VALUES))

    def check_set_aside(self) -> None:
        """Without effect: the former leader never gets the space to truncate its log."""

    async def run(self) -> None:
        cluster, orders = self._cluster, Orders(self._cluster)
        await orders.begin()
        for other in (2, 3):
            cluster.network.block(1, other)
        await orders.write("unacked", acks=ACKS_LEADER)
        await cluster.run_for(0.1)
        cluster.fail_power(1)
        await orders.until(lambda: orders.state.leader in (2, 3), "another leader")
        await orders.write("written", "further")
        await orders.checkpoint()
        cluster.heal()
        cluster.machines[1].disk.free = 0
        await orders.until(cluster.is_ready, "the former leader back")
        for node_id in (2, 3):
            orders.damage(node_id, len(VALUES))
        assert b"unacked" in orders.content(1)
        read = await cluster.kraft("consume", "orders", "--from-beginning", "--timeout", "5")
        if read.stdout.split() != VALUES:
            raise ViolationError("S12", f"a reader that should wait at the gap gets {read.stdout.split()[-3:]}")
