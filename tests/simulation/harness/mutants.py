"""Known bugs of replicated logs, injected into real nodes one at a time: the simulator must find each.

A mutant breaks one rule while its context is active. Those of the cores are shared with the model cluster
(`tests/broker/replication/model_mutants.py`), which finds the same bugs in milliseconds.
"""

import contextlib
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch
from uuid import UUID
from weakref import WeakKeyDictionary

from api.kafka.flow.outgoing import OutgoingAnswers
from broker import reconciler
from broker.clock_check import ClockCheck
from broker.controller.heartbeats import Heartbeats
from broker.controller.registration import Registration
from broker.disks.log_directories import LogDirectories
from broker.disks.torn_logs import TornLogs
from broker.errors import OutcomeUnknownError
from broker.handovers.unfit_handover import UnfitHandover
from broker.leader_confirmations import LeaderConfirmations
from broker.repair.producer_snapshots import ProducerSnapshots
from broker.replication.fetcher import STALE_POLL_S, LeaderFetcher
from broker.replication.fetchers import Fetchers
from broker.replication.replica import Fetched, Replica
from kraft.peers.deaths import Deaths
from logstore.files.checkpoints import RecoveryPoint
from logstore.files.disk import Disk
from logstore.log.log_reader import ReadRequest
from logstore.log.log_sync import LogSync
from logstore.log.recovery import Recovery
from logstore.partition_log import PartitionLog
from logstore.producers.log_producers import LogProducers
from logstore.producers.producer_state import ProducerState
from logstore.producers.producer_table import NEVER, ProducerTable
from logstore.storage import Bytes, Storage, parent_directory, write_fully
from metadata import broker_settings
from metadata.deciding.disk_speeds import DiskSpeeds
from metadata.deciding.fitness import Impairment
from metadata.directory_proofs import DirectoryTrust, judge
from metadata.image import Image, Partition, Topic
from runtime.background import work_queue
from tests.broker.replication import model_mutants
from tests.simulation.harness.checkers.watch import TOPIC
from tests.simulation.harness.faults.nemesis import Nemesis
from tests.simulation.harness.kinds import (
    CLOCKS,
    DIFFERING_FILES,
    FEW_PRODUCERS,
    FLAPPING,
    FLOODS,
    LATE_JOINS,
    LATE_RETRIES,
    OPERATOR,
    OUTAGES,
    REPLICATION,
    SLOW_DISKS,
    SOLE_REPLICAS,
)
from tests.simulation.harness.machines.machine import Clock
from tests.simulation.harness.mutant import Mutant, Mutants
from wire.errors import ErrorCode, RefusedError

MUTANTS = Mutants()
mutant = MUTANTS.add


def core_mutant(name: str, what: str, *killed_by: str, kind: str = REPLICATION, is_masked: bool = False) -> None:
    """Add one of the model cluster's mutants, in real nodes."""
    (of_cores,) = (one for one in model_mutants.MUTANTS if one.name == name)

    @contextmanager
    def breaks() -> Iterator[None]:
        with (
            of_cores.breaks() as cores,
            patch("broker.replication.replica_role.PartitionLeader", cores.leader),
            patch("broker.replication.fetchers.PartitionFollower", cores.follower),
        ):
            yield

    MUTANTS.append(Mutant(name, what, breaks, frozenset(killed_by), kind=kind, is_masked=is_masked))


# ---- bugs that replicated logs have had

core_mutant("acknowledged_on_local_append", "ack on local append", "S2")


@mutant("reads ignoring the high watermark", "S12")
def reads_above_the_watermark() -> Iterator[None]:
    def fetch_now(replica: Replica, offset: int, *, max_bytes: int, at_least_one: bool = True, **_: Any) -> Fetched:
        replica._require_leader()
        return replica._read(offset, max_bytes, upper_offset=replica.log.log_end_offset, at_least_one=at_least_one)

    with patch.object(Replica, "fetch_now", fetch_now):
        yield


core_mutant("no_divergence_check", "no truncation", "S3", "S6", "L1")


@mutant("truncation by high watermark", "S5")
def truncation_by_watermark() -> Iterator[None]:
    """Before KIP-101: a new follower truncates everything above its high watermark."""
    follow = Fetchers.follow

    def cut_and_follow(fetchers: Fetchers, replica: Replica, state: Partition, leader: Any, **options: Any) -> None:
        known = fetchers._followed.get(replica.key)
        if known is None or known.core.leader_epoch != state.leader_epoch:
            replica.truncate_to(min(replica.log.high_watermark, replica.log.log_end_offset))
        follow(fetchers, replica, state, leader, **options)

    with patch.object(Fetchers, "follow", cut_and_follow):
        yield


core_mutant("no_maximal_in_sync_replicas", "no maximal ISR", "S2", "S3", "S8")
core_mutant("unclean_elections", "unclean election", "S1")


@mutant("no fence on restart", "S3", "S4", "S10", "S13", "AssertionError", "L1")
def a_restarted_leader_keeps_its_epoch() -> Iterator[None]:
    """S10: a restarted process continues in its old leader epoch, without its unsynced records.

    It also repeats the ids of its commands, so that the controller takes a new one for one that is done (L1).
    """
    registered = Heartbeats._register

    async def register(heartbeats: Heartbeats) -> None:
        mine = heartbeats._node.image.brokers.get(heartbeats._registration.broker_id)
        if mine is None:
            await registered(heartbeats)
        else:
            heartbeats.broker_epoch = mine.epoch
            heartbeats._on_registered(mine.epoch)

    with patch.object(Heartbeats, "_register", register):
        yield


core_mutant("min_in_sync_ignored_at_the_watermark", "min ISR ignored at the watermark", "S2")
core_mutant("no_eligible_leader_replicas", "no ELR", "L1")
# Masked by the fetcher, which has one fetch in flight and drops answers for partitions that it follows again. The model
# cluster, which has the cores alone, finds it, and so does tests/broker/replication/test_follower.py.
core_mutant("stale_answer_applied", "stale fetch response applied", "S11", is_masked=True)
core_mutant("no_partition_epoch_compare_and_set", "no partition-epoch compare-and-set", "S9")
core_mutant("no_broker_epoch_check_at_a_join", "no broker-epoch check", "S9", kind=LATE_JOINS)
core_mutant("broker_epoch_of_the_image_for_joiners", "no broker-epoch check (at the leader: KIP-903)", "S8", "S9")
core_mutant("no_epoch_start_check", "no epoch-start check", "S8")
core_mutant("no_watermark_check_at_a_join", "no high-watermark check at a join", "S8")
core_mutant("no_leader_epoch_check_on_a_fetch", "no leader-epoch check on fetch", "S7")

# ---- around the cores


@mutant("written records count as durable", "S1", "S2", "S3", "S8")
def counted_before_the_sync() -> Iterator[None]:
    with patch.object(PartitionLog, "durable_end_offset", property(lambda log: log.log_end_offset, lambda *_: None)):
        yield


@mutant("a follower fetches again before its sync", "S2", "S3", "S8")
def followers_fetch_before_their_sync() -> Iterator[None]:
    take = LeaderFetcher._take

    def take_as_durable(fetcher: LeaderFetcher, followed: Any, data: Any) -> Any:
        step = take(fetcher, followed, data)
        fetcher._partitions.unsynced.clear()
        log = followed.replica.log
        log.durable_end_offset = log.log_end_offset
        return step

    with patch.object(LeaderFetcher, "_take", take_as_durable):
        yield


@mutant("each fetch response is applied when the next one arrives", "S11")
def answers_are_applied_late() -> Iterator[None]:
    apply = LeaderFetcher._apply
    answers: WeakKeyDictionary[LeaderFetcher, Any] = WeakKeyDictionary()

    async def apply_the_one_before(fetcher: LeaderFetcher, answer: Any) -> None:
        before = answers.get(fetcher, answer)
        answers[fetcher] = answer
        await apply(fetcher, before)

    with patch.object(LeaderFetcher, "_apply", apply_the_one_before):
        yield


@mutant("an unknown outcome is called a failure", "S15")
def unknown_is_called_a_failure() -> Iterator[None]:
    def refuse(replica: Replica, *_: Any, **__: Any) -> OutcomeUnknownError:
        return OutcomeUnknownError(ErrorCode.NOT_ENOUGH_REPLICAS, replica.name)

    with patch.object(Replica, "commit_timeout_error", refuse):
        yield


@mutant("a retry is a new write", "S13", "S14")
def sequences_are_not_checked() -> Iterator[None]:
    with patch.object(ProducerState, "check", lambda *_: None):
        yield


@mutant("a deleted topic's id refers to the new topic of the same name", "S17")
def deleted_topics_go_by_name() -> Iterator[None]:
    def by_name(image: Image, topic_id: UUID) -> Topic:
        topic = image.topics.get(topic_id) or image.topic(TOPIC)
        if topic is None:
            raise RefusedError(ErrorCode.UNKNOWN_TOPIC_ID, str(topic_id))
        return topic

    with patch("api.kafka.led_replicas.topic_by_id", by_name):
        yield


# ---- disks


@mutant("a sync makes later appends durable", "S3")
def syncs_cover_what_came_meanwhile() -> Iterator[None]:
    finish_sync = PartitionLog.finish_sync

    def finish(log: PartitionLog, sync: LogSync) -> None:
        if (active := log.segments.active) is not None and sync.generation == log.generation:
            sync.point = RecoveryPoint(log.log_end_offset, active.base_offset, active.size_bytes)
        finish_sync(log, sync)

    with patch.object(PartitionLog, "finish_sync", finish):
        yield


@mutant("after a restart the log starts at the checkpointed high watermark", "S1")
def a_restart_forgets_what_was_committed() -> Iterator[None]:
    lines = PartitionLog.checkpoint_lines

    def checkpoint_lines(log: PartitionLog, **options: Any) -> Any:
        before, log.log_start_offset = log.log_start_offset, log.high_watermark
        try:
            return lines(log, **options)
        finally:
            log.log_start_offset = before

    with patch.object(PartitionLog, "checkpoint_lines", checkpoint_lines):
        yield


@mutant("followers delete committed records", "S1", "S32")
def followers_delete_what_is_committed() -> Iterator[None]:
    committed = LeaderFetcher._commit

    def delete(fetcher: LeaderFetcher, followed: Any, *rest: Any) -> None:
        committed(fetcher, followed, *rest)
        log = followed.replica.log
        log.delete_records_before(log.high_watermark)

    with patch.object(LeaderFetcher, "_commit", delete):
        yield


@mutant("recovery truncates intact batches after damage", "S18")
def recovery_cuts_though_intact_batches_follow() -> Iterator[None]:
    def nothing(*_: Any) -> None:
        return None

    with patch("logstore.log.recovery.next_intact", nothing), patch("logstore.log.recovery.find_intact_batch", nothing):
        yield


@mutant("recovery reports a torn tail as damage", "S18")
def recovery_calls_torn_tails_damage() -> Iterator[None]:
    with patch.object(Recovery, "_is_torn_tail", lambda *_: False):
        yield


def _often(fault: str) -> contextlib.AbstractContextManager[Any]:
    """Make a third of the faults of this kind, for a bug that only such a fault can show."""
    begin = Nemesis.begin

    def begin_with_copies(nemesis: Nemesis) -> None:
        faults = nemesis._faults
        faults |= {f"{fault} {copy}": faults[fault] for copy in range(len(faults) // 2)}
        begin(nemesis)

    return patch.object(Nemesis, "begin", begin_with_copies)


@mutant("reads check no CRC", "S18")
def rotten_bytes_are_served_and_copied() -> Iterator[None]:
    def unchecked(*of: Any) -> ReadRequest:
        return replace(ReadRequest(*of), check_crc=False)

    with patch("logstore.partition_log.ReadRequest", unchecked), _often("bit rot"):
        yield


@mutant("a log stays writable after a disk error", "S19")
def a_failed_disk_is_written_on() -> Iterator[None]:
    with patch.object(Disk, "fail", lambda *_: None), _often("disk error"):
        yield


# Masked: a partially written checkpoint fails its CRC.
@mutant("a checkpoint is written over the old one", "S1", "S18", is_masked=True)
def checkpoints_are_overwritten_in_place() -> Iterator[None]:
    def overwrite(storage: Storage, path: str, data: Bytes) -> None:
        handle = storage.open(path, create=True)
        storage.truncate(handle, 0)
        write_fully(storage, handle, data, 0)
        storage.fsync(handle)
        storage.close(handle)
        storage.fsync_directory(parent_directory(path))

    with patch("logstore.checkpoint_writer.replace_file", overwrite):
        yield


@mutant("writes use the reserved space too", "S19")
def the_reserve_is_written_on() -> Iterator[None]:
    with patch.object(Disk, "reserved_bytes", property(lambda _: 0, lambda *_: None), create=True):
        yield


@mutant("writes ignore the free space", "S19")
def free_space_is_not_asked_for() -> Iterator[None]:
    with patch.object(Disk, "_check_space", lambda *_: None):
        yield


@mutant("a broker leads and follows before its image has its registration", "S2", "S3", "S9", "S10")
def roles_of_a_stale_image() -> Iterator[None]:
    async def register(registration: Registration) -> Any:
        answer = await registration._ask()
        return SimpleNamespace(epoch=answer.broker_epoch, lost_directory_ids=(), lost_everything=False)

    with patch.object(Registration, "register", register):
        yield


@mutant("an unclean restart forgets producers", "S13")
def a_restart_forgets_producers() -> Iterator[None]:
    begin_scan = LogProducers.begin_scan

    def begin(producers: LogProducers, *of: Any, **by: Any) -> None:
        begin_scan(producers, *of, **by)
        producers._state = ProducerState()

    with patch.object(LogProducers, "begin_scan", begin):
        yield


@mutant(
    "a replica that begins an empty log does not ask for the producers of deleted records", "S13", kind=LATE_RETRIES
)
def deleted_producers_are_not_copied() -> Iterator[None]:
    with patch.object(ProducerSnapshots, "is_known", lambda *_: True):
        yield


@mutant("a recent producer is forgotten when memory is short", "S13", kind=FEW_PRODUCERS)
def recent_producers_forgotten() -> Iterator[None]:
    age = ProducerTable.age
    with patch.object(ProducerTable, "age", lambda table, _, count_max: age(table, NEVER, count_max)):
        yield


# ---- the operator


@mutant("a follower deletes the records that its leader lacks", "S21", kind=OPERATOR)
def cut_records_are_deleted() -> Iterator[None]:
    truncate_to = PartitionLog.truncate_to
    with patch.object(PartitionLog, "truncate_to", lambda log, offset, **_: truncate_to(log, offset)):
        yield


@mutant("a folder that older metadata lacks is deleted", "S21", kind=OPERATOR)
def unknown_folders_are_deleted() -> Iterator[None]:
    with patch.object(LogDirectories, "set_unknown_aside", LogDirectories.delete):
        yield


@mutant("an older copy of a directory counts because its id is right", "S22", kind=OPERATOR)
def old_directories_are_believed() -> Iterator[None]:
    with _never_judged(DirectoryTrust.STALE):
        yield


@mutant("metadata that is older than the directories serves", "S1", "S6", "S21", "S22", "L1", kind=OPERATOR)
def old_metadata_is_believed() -> Iterator[None]:
    with _never_judged(DirectoryTrust.AHEAD):
        yield


def _never_judged(verdict: DirectoryTrust) -> AbstractContextManager[Any]:
    def believe(*of: Any) -> DirectoryTrust:
        return DirectoryTrust.FITS if judge(*of) is verdict else judge(*of)

    return patch("metadata.deciding.controller.judge", believe)


# ---- the nodes' files


@mutant("a node takes the retention from its own file", "S32", kind=DIFFERING_FILES)
def retention_of_the_own_file() -> Iterator[None]:
    in_force = broker_settings.topic_defaults

    def of_own_file(own: Mapping[str, str], image: Image) -> dict[str, str]:
        return in_force(own, image) | {name: value for name, value in own.items() if name.startswith("retention.")}

    with patch.object(reconciler, "topic_defaults", of_own_file):
        yield


@mutant("followers apply retention themselves", "S34", kind=DIFFERING_FILES)
def followers_apply_retention() -> Iterator[None]:
    with patch.object(PartitionLog, "applies_retention", new=True):
        yield


@mutant("logs open with the retention of stale metadata", "S32", kind=DIFFERING_FILES)
def retention_before_the_registration() -> Iterator[None]:
    unlimited = reconciler.Reconciler.config_of

    def config_of(owner: reconciler.Reconciler, topic_id: UUID, name: str) -> Any:
        topic = owner._image.topics.get(topic_id)
        return unlimited(owner, topic_id, name) if topic is None else owner._config_of(topic)

    # Retention also waits for current metadata, which would mask this bug unless the disk is nearly full.
    with (
        patch.object(reconciler.Reconciler, "config_of", config_of),
        patch("broker.disks.log_directories.LogDirectories.may_delete", return_value=True),
    ):
        yield


# ---- clocks


@mutant("timers use the wall clock", "S20", kind=CLOCKS)
def timers_by_the_wall_clock() -> Iterator[None]:
    with patch.object(Clock, "monotonic_ms", lambda clock: float(clock.wall_ms())):
        yield


@mutant("retention trusts modification times after the clock jumped back", "S20", kind=CLOCKS)
def files_are_as_old_as_they_say() -> Iterator[None]:
    with patch.object(Disk, "clock_went_back", lambda *_: False):
        yield


@mutant("a node deletes by a clock that it has not compared", "S20", kind=CLOCKS)
def every_clock_is_right() -> Iterator[None]:
    with patch.object(ClockCheck, "deletion_ms", lambda check: check._clock.wall_ms()):
        yield


@mutant("a node that is behind stamps and validates by its own clock", "S20", kind=CLOCKS)
def stamps_by_its_own_clock() -> Iterator[None]:
    with patch.object(ClockCheck, "wall_ms", lambda check: check._clock.wall_ms()):
        yield


@mutant("a node with a wrong clock keeps its leaderships", "S20", kind=CLOCKS)
def leads_with_a_wrong_clock() -> Iterator[None]:
    with patch.object(UnfitHandover, "_unconfirmed", lambda _: [Impairment.WRONG_CLOCK]):
        yield


# ---- overload


@mutant("an iteration starts all queued work, which delays the heartbeats", "L9", kind=FLOODS)
def queued_work_delays_heartbeats() -> Iterator[None]:
    with patch.multiple(work_queue, ALLOWANCE_S_MIN=60.0, ALLOWANCE_S_MAX=60.0):
        yield


# ---- slow disks


@mutant("every slow replica leaves, however few stay in sync", "L4", kind=SLOW_DISKS)
def slow_replicas_always_leave() -> Iterator[None]:
    with patch.object(DiskSpeeds, "keeps_out", lambda *_, **__: True):
        yield


# ---- clients and links


@mutant("answers that a client has read still count as memory until its buffer was full", "L1", "memory")
def answers_that_were_read_stay_counted() -> Iterator[None]:
    def start(outgoing: OutgoingAnswers) -> None:
        # A direct write would overtake the buffered bytes, and that is another bug.
        outgoing._transport.set_write_buffer_limits(high=0 if outgoing._writes_directly else 1 << 20)

    with (
        patch.object(OutgoingAnswers, "start", start),
        patch.object(OutgoingAnswers, "check_progress", lambda *_: None),
    ):
        yield


@mutant("encrypted unsent data does not count as memory", "L1", "memory")
def encrypted_answers_are_not_counted() -> Iterator[None]:
    with patch("runtime.tls.transport.TlsTransport.get_write_buffer_size", lambda _: 0):
        yield


@mutant("a leader without contact to the controller accepts writes", "L1")
def a_leader_that_is_cut_off_goes_on() -> Iterator[None]:
    with (
        patch("broker.replication.replica_role.is_isolated", lambda *_: False),
        patch("broker.replication.write_admission.is_isolated", lambda *_: False),
    ):
        yield


@mutant("the first fetch of a new partition waits for the end of a long poll", "L1")
def new_partitions_wait_for_young_polls() -> Iterator[None]:
    end_long_poll = LeaderFetcher._end_long_poll

    def end_old_poll(fetcher: LeaderFetcher) -> None:
        if fetcher._connection is not None and fetcher._connection.waiting_s > STALE_POLL_S:
            end_long_poll(fetcher)

    with patch.object(LeaderFetcher, "_end_long_poll", end_old_poll):
        yield


@mutant("a follower asks a leader to end its poll, and the leader does not understand that", "L1")
def the_end_of_a_poll_is_ignored() -> Iterator[None]:
    with patch("api.kafka.connection.KafkaConnection._end_long_poll", lambda _: True):
        yield


@mutant("reads start a few records too late", "S12")
def readers_miss_records() -> Iterator[None]:
    fetch_now = Replica.fetch_now

    def skip(replica: Replica, offset: int, **by: Any) -> Fetched:
        ahead = offset + 7
        return fetch_now(replica, ahead if ahead < replica.log.high_watermark else offset, **by)

    with patch.object(Replica, "fetch_now", skip):
        yield


@mutant("a leader takes its session for a lease, although it can be fenced early", "S23", kind=FLAPPING)
def the_session_is_a_lease() -> Iterator[None]:
    with patch.object(LeaderConfirmations, "confirm", lambda *_: None):
        yield


@mutant("a sign of death is believed again after it has lied", "L3", kind=FLAPPING)
def lies_are_forgotten() -> Iterator[None]:
    with patch.object(Deaths, "doubt", lambda *_: None):
        yield


@mutant("after a crash of all nodes, the first eligible replica leads", "S29", "S1", kind=OUTAGES)
def crashed_logs_are_not_compared() -> Iterator[None]:
    with patch("metadata.deciding.crash_elections.best_replica", lambda candidates, _: candidates[0]):
        yield


@mutant("the last complete replica stays lost after an error of its disk", "S30", kind=OUTAGES)
def failed_replicas_never_return() -> Iterator[None]:
    with patch("broker.controller.returning_replicas.reaches", lambda *_: False):
        yield


@mutant("a sole replica is truncated at a hole without a log loss", "G4", kind=SOLE_REPLICAS)
def holes_are_truncated_silently() -> Iterator[None]:
    choose = TornLogs.choose
    with patch.object(TornLogs, "choose", lambda torn, image: choose(torn, image)[:0]):
        yield
