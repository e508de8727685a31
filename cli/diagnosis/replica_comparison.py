"""The part of `kraft log verify` that has a running cluster compare the replicas of partitions."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from cli.client.cluster_partitions import list_partitions, name_of
from cli.client.http_client import HttpClient
from cli.partitions.state_texts import brokers_text
from cli.terminal.rendering import Column, Columns, count
from kraft_log.api_types import ComparedReplica, LaterReplicaStart, PartitionData, ReplicaComparisonData

COLUMNS: Final[Columns[ReplicaComparisonData]] = (
    Column("TOPIC", lambda row: row["topic_name"]),
    Column("PARTITION", lambda row: row["partition_id"]),
    Column("REPLICAS", lambda row: ",".join(str(replica["broker_id"]) for replica in row["replicas"]) or None),
    Column("START-OFFSET", lambda row: row["start_offset"], spare=2),
    Column("END-OFFSET", lambda row: row["end_offset"], spare=1),
    Column("VERDICT", lambda row: "DIFFERENT" if row["verdict"] == "different" else row["verdict"]),
)


def replicated_partitions(client: HttpClient, topics: Sequence[str]) -> list[PartitionData]:
    """Return the partitions with several replicas: those of these topics, or of all topics if none is named."""
    named = [row for topic in dict.fromkeys(topics) for row in list_partitions(client, topic=topic)]
    listed = named if topics else list_partitions(client)
    return [row for row in listed if len(row["replica_ids"]) > 1]


def compare_replicas(client: HttpClient, partitions: Iterable[PartitionData]) -> list[ReplicaComparisonData]:
    """Have the cluster compare the replicas of one partition after the other, and return the results."""
    results = []
    for row in partitions:
        while (result := client.api.compare_replicas(row["topic_name"], row["partition_id"]))["verdict"] == "running":
            pass  # each request waits for some time
        results.append(result)
    return results


def describe_problems(results: Iterable[ReplicaComparisonData]) -> Iterator[str]:
    """Yield a text for each partition whose replicas differ, start at different offsets or could not be compared."""
    for result in results:
        if "message" in result:
            which = "the" if result["verdict"] == "unknown" else "some"
            yield f"note: {which} replicas of {name_of(result)} were not compared: {result['message']}"
        if result["verdict"] == "different":
            yield _describe_difference(result)
        for start in result.get("later_starts", ()):
            yield _describe_later_start(result, start)


def _describe_later_start(result: ReplicaComparisonData, start: LaterReplicaStart) -> str:
    name = name_of(result)
    trim = f"kraft topic trim -p {result['partition_id']} -o {start['start_offset']} -- {result['topic_name']}"
    broker = f"broker {start['broker_id']}"
    return (
        f"note: {name} starts at offset {start['start_offset']} on {broker}, but at {start['leader_start_offset']} on "
        f"its leader. All replicas delete the records in between when {broker} leads.\n"
        f"  If someone has ordered a trim of these records, the leader has missed it, so repeat it: {trim}\n"
        f"  Otherwise, if they have not expired, have {broker} copy them again: {_copying_steps(name)}"
    )


def _copying_steps(name: str) -> str:
    return (
        f"stop the node, move the folder of {name} out of its log directory (kraft log dirs --format wide names it), "
        "start the node, and wait until kraft status says that all is well."
    )


def _describe_difference(result: ReplicaComparisonData) -> str:
    name = name_of(result)
    groups = dict[str, list[ComparedReplica]]()
    for replica in sorted(result["replicas"], key=_size_of, reverse=True):
        groups.setdefault(replica["checksum"], []).append(replica)
    fullest, *others = groups.values()
    contents = "; ".join(f"{_brokers(group)}: {_content_of(group[0])}" for group in groups.values())
    # Records that a replica has removed too early are the known cause, so a majority proves nothing.
    if _size_of(fullest[0]) > _size_of(others[0][0]):
        kept = str(fullest[0]["broker_id"])
        copied = _brokers([replica for group in others for replica in group])
        choice = f"To keep the fullest replica, that of broker {kept}:"
    else:
        kept = "ID"
        copied = "each broker that differs from it"
        choice = "Choose the replica to keep by its records, which kraft log export prints on its node. Then:"
    return (
        f"damage: the replicas of {name} differ, so readers get other records when the leader changes ({contents}).\n"
        f"  {choice}\n"
        f"  1. kraft partition transfer-leader {name} --to {kept}\n"
        f"  2. For {copied}, one at a time: {_copying_steps(name)}"
    )


def _size_of(replica: ComparedReplica) -> int:
    return replica["keys_count"] + replica["records_count"]


def _content_of(replica: ComparedReplica) -> str:
    parts = [count(replica["keys_count"], "key")] if replica["keys_count"] else []
    parts += [count(replica["records_count"], "record")] if replica["records_count"] else []
    return " and ".join(parts) or "no records"


def _brokers(replicas: Iterable[ComparedReplica]) -> str:
    return brokers_text(sorted(replica["broker_id"] for replica in replicas))
