"""The kinds of runs: which clients work, what fails, and the sizes of the cluster."""

from typing import Final, NamedTuple

from tests.simulation.backups.course import BackupCourse, BackupNemesis
from tests.simulation.damage.course import DamageCourse, DivergedDonorCourse
from tests.simulation.distance.course import DistanceCourse
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.everything.course import EverythingCourse
from tests.simulation.everything.faults import MachineFaults
from tests.simulation.groups.course import GroupCourse, GroupNemesis
from tests.simulation.harness.course import Course, ReplicationCourse
from tests.simulation.harness.faults.clock_faults import ClockCourse, OnlyClocks
from tests.simulation.harness.faults.differing_files import ClusterWithFiles, DifferingFilesCourse
from tests.simulation.harness.faults.few_producers import FewProducersCourse
from tests.simulation.harness.faults.flapping_links import FlappingLinks
from tests.simulation.harness.faults.floods import FloodCourse
from tests.simulation.harness.faults.late_joins import LateJoinCourse
from tests.simulation.harness.faults.late_retries import LateRetriesCourse, TrimmingNemesis
from tests.simulation.harness.faults.nemesis import Nemesis
from tests.simulation.harness.faults.outages import OutageCourse
from tests.simulation.harness.faults.slow_disks import SlowDiskCourse
from tests.simulation.harness.faults.sole_replicas import SoleReplicaCourse
from tests.simulation.harness.machines.cluster import SimulatedCluster
from tests.simulation.mirrors.course import MirrorCourse
from tests.simulation.operator.cluster import OperatedCluster
from tests.simulation.operator.course import OperatorCourse
from tests.simulation.operator.mistakes import Mistakes
from tests.simulation.progress.course import LastingPartition, ProgressCourse
from tests.simulation.queues import cancelling, job_states
from tests.simulation.queues.course import QueueCourse, QueueNemesis
from tests.simulation.queues.expiring import ExpiringCourse, ExpiryFaults
from tests.simulation.queues.ordering import KeyedCluster, OrderedCourse, OrderedEverythingCourse, OrderedNemesis
from tests.simulation.queues.throttling import ThrottledCourse
from tests.simulation.queues.trimming import TrimmedCourse
from tests.simulation.racks.course import (
    RackedCluster,
    RackedTieredCluster,
    RackedWholeCluster,
    RackEverythingCourse,
    RacksCourse,
    RackTieringCourse,
    RackTransactionsCourse,
)
from tests.simulation.schedules.course import ScheduleCourse, ScheduleNemesis
from tests.simulation.tiering.cluster import TieredCluster
from tests.simulation.tiering.course import TieredCourse, TieredTransactionsCourse
from tests.simulation.tiering.faults import TieredNemesis, TieredTransactionNemesis
from tests.simulation.transactions.course import MixedFaultsCourse
from tests.simulation.transactions.faults import TransactionNemesis
from tests.simulation.transactions.one_failure import OneFailure, OneFailureCourse
from tests.simulation.transactions.scenarios import SCENARIOS

REPLICATION: Final = "replication"
CLOCKS: Final = "clocks"
SLOW_DISKS: Final = "slow-disks"
DISTANCE: Final = "distance"
FLOODS: Final = "floods"
LATE_JOINS: Final = "late-joins"
FEW_PRODUCERS: Final = "few-producers"
LATE_RETRIES: Final = "late-retries"
DIFFERING_FILES: Final = "differing-files"
OUTAGES: Final = "outages"
SOLE_REPLICAS: Final = "sole-replicas"
DAMAGE: Final = "damage"
DIVERGED_DONOR: Final = "diverged-donor"
FLAPPING: Final = "flapping"
TRANSACTIONS: Final = "transactions"
ONE_FAILURE: Final = "one-failure"
OPERATOR: Final = "operator"
BACKUPS: Final = "backups"
MIRRORS: Final = "mirrors"
QUEUES: Final = "queues"
THROTTLED_QUEUES: Final = "throttled-queues"
TRIMMED_QUEUES: Final = "trimmed-queues"
EXPIRING_QUEUES: Final = "expiring-queues"
CANCELLED_JOBS: Final = "cancelled-jobs"
JOB_STATES: Final = "job-states"
RESENT_JOBS: Final = "resent-jobs"
ORDERED_QUEUES: Final = "ordered-queues"
ORDERED_EVERYTHING: Final = "ordered-everything"
SCHEDULES: Final = "schedules"
TIERING: Final = "tiering"
TIERED_TRANSACTIONS: Final = "tiered-transactions"
GROUPS: Final = "groups"
EVERYTHING: Final = "everything"
PROGRESS: Final = "progress"
RACKS: Final = "racks"
RACK_TRANSACTIONS: Final = "rack-transactions"
RACK_TIERING: Final = "rack-tiering"
RACK_EVERYTHING: Final = "rack-everything"


class Kind(NamedTuple):
    course: type[Course]
    nemesis: type[Nemesis]
    sizes: tuple[tuple[int, int], ...] = ((3, 3), (4, 3), (3, 3), (4, 3), (5, 3), (5, 5))
    """Numbers of nodes and of voters."""
    cluster: type[SimulatedCluster] = SimulatedCluster


KINDS: Final = {
    REPLICATION: Kind(ReplicationCourse, Nemesis),
    CLOCKS: Kind(ClockCourse, OnlyClocks),
    SLOW_DISKS: Kind(SlowDiskCourse, Nemesis),
    DISTANCE: Kind(DistanceCourse, Nemesis, ((3, 3), (3, 3), (4, 3))),
    FLOODS: Kind(FloodCourse, Nemesis, ((3, 3), (3, 3), (4, 3))),
    LATE_JOINS: Kind(LateJoinCourse, Nemesis),
    FEW_PRODUCERS: Kind(FewProducersCourse, Nemesis, ((3, 3), (3, 3), (4, 3))),
    LATE_RETRIES: Kind(LateRetriesCourse, TrimmingNemesis, ((3, 3), (4, 3))),
    DIFFERING_FILES: Kind(DifferingFilesCourse, Nemesis, ((3, 3), (3, 3), (4, 3)), ClusterWithFiles),
    OUTAGES: Kind(OutageCourse, Nemesis, ((3, 3), (3, 3), (4, 3))),
    SOLE_REPLICAS: Kind(SoleReplicaCourse, Nemesis, ((1, 1),)),
    FLAPPING: Kind(ReplicationCourse, FlappingLinks),
    TRANSACTIONS: Kind(MixedFaultsCourse, TransactionNemesis, ((3, 3), (3, 3), (4, 3))),
    GROUPS: Kind(GroupCourse, GroupNemesis, ((3, 3), (3, 3), (4, 3))),
    ONE_FAILURE: Kind(OneFailureCourse, OneFailure, ((3, 3), (3, 3), (4, 3))),
    OPERATOR: Kind(OperatorCourse, Mistakes, ((3, 3), (4, 3), (3, 3), (3, 1), (3, 3), (2, 1), (1, 1)), OperatedCluster),
    MIRRORS: Kind(MirrorCourse, BackupNemesis, ((3, 3), (3, 3), (4, 3))),
    BACKUPS: Kind(BackupCourse, BackupNemesis, ((3, 3), (3, 3), (4, 3))),
    QUEUES: Kind(QueueCourse, QueueNemesis, ((3, 3), (3, 3), (4, 3))),
    THROTTLED_QUEUES: Kind(ThrottledCourse, QueueNemesis, ((3, 3), (3, 3), (4, 3))),
    TRIMMED_QUEUES: Kind(TrimmedCourse, QueueNemesis, ((3, 3), (3, 3), (4, 3))),
    EXPIRING_QUEUES: Kind(ExpiringCourse, ExpiryFaults, ((4, 3), (4, 3), (3, 3)), WholeCluster),
    CANCELLED_JOBS: Kind(cancelling.CancellingCourse, QueueNemesis, ((3, 3), (3, 3), (4, 3)), cancelling.KeyedCluster),
    JOB_STATES: Kind(job_states.JobStatesCourse, QueueNemesis, ((3, 3), (3, 3), (4, 3))),
    RESENT_JOBS: Kind(job_states.ResentJobsCourse, QueueNemesis, ((3, 3), (3, 3), (4, 3))),
    ORDERED_QUEUES: Kind(OrderedCourse, OrderedNemesis, ((3, 3), (3, 3), (4, 3)), KeyedCluster),
    ORDERED_EVERYTHING: Kind(OrderedEverythingCourse, MachineFaults, ((3, 3), (3, 1), (3, 3), (4, 3)), WholeCluster),
    SCHEDULES: Kind(ScheduleCourse, ScheduleNemesis, ((3, 3), (3, 3), (4, 3))),
    TIERING: Kind(TieredCourse, TieredNemesis, ((3, 3), (4, 3), (4, 3), (5, 3)), TieredCluster),
    TIERED_TRANSACTIONS: Kind(TieredTransactionsCourse, TieredTransactionNemesis, ((3, 3), (4, 3)), TieredCluster),
    EVERYTHING: Kind(EverythingCourse, MachineFaults, ((3, 3), (3, 1), (3, 3), (4, 3)), WholeCluster),
    DAMAGE: Kind(DamageCourse, MachineFaults, ((3, 3), (4, 3)), WholeCluster),
    DIVERGED_DONOR: Kind(DivergedDonorCourse, MachineFaults, ((3, 3),), WholeCluster),
    PROGRESS: Kind(ProgressCourse, LastingPartition, ((3, 3),), WholeCluster),
    RACKS: Kind(RacksCourse, Nemesis, cluster=RackedCluster),
    RACK_TRANSACTIONS: Kind(RackTransactionsCourse, TransactionNemesis, ((3, 3), (3, 3), (4, 3)), RackedCluster),
    RACK_TIERING: Kind(RackTieringCourse, TieredTransactionNemesis, ((3, 3), (4, 3)), RackedTieredCluster),
    RACK_EVERYTHING: Kind(RackEverythingCourse, MachineFaults, ((3, 3), (3, 1), (3, 3), (4, 3)), RackedWholeCluster),
    **{name: Kind(scenario, Nemesis, ((3, 3),)) for name, scenario in SCENARIOS.items()},
}
