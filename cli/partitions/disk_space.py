"""Finds out how much each broker may receive before its disk reaches `auto.replica.moves.max.disk.percent`."""

from collections import Counter
from collections.abc import Hashable, Mapping, Sequence
from http import HTTPStatus

from cli.client.http_client import HttpClient, RequestFailure
from cli.partitions.balance_plan import BrokerSpace
from kraft_log.api_types import BrokerData
from metadata.locations import location_of
from metadata.reassignment_plan import Move


def read_spaces(client: HttpClient, brokers: Sequence[BrokerData]) -> dict[int, BrokerSpace]:
    """Return the space of each of these brokers that answers. It is negative for a disk that is past the mark.

    A broker chooses the directory of a new replica itself, so the directory with the least space counts. Brokers on one
    machine are taken to share a disk if their disks have the same size.
    """
    percent = client.api.get_keeping()["disk_percent_max"]
    directories = {row["broker_id"]: row["log_directories"] for row in client.api.list_log_directories()["data"]}
    spaces = {}
    for broker in brokers:
        disks = [
            (directory["usable_bytes"] - directory["total_bytes"] * (100 - percent) // 100, directory["total_bytes"])
            for directory in directories.get(broker["broker_id"]) or ()
            if directory["usable_bytes"] is not None and directory["total_bytes"] is not None
        ]
        if disks:
            space_bytes, total_bytes = min(disks)
            location = location_of(broker["rack"], broker["peer"]["host"])
            spaces[broker["broker_id"]] = BrokerSpace(location, (location, total_bytes), space_bytes)
    return spaces


def fits(moves: Sequence[Move], sizes: Mapping[tuple[str, int], int], spaces: Mapping[int, BrokerSpace]) -> bool:
    """Whether every broker that these moves copy to has reported enough space. `sizes` has each partition's bytes."""
    copied = Counter[Hashable]()
    for move in moves:
        for space in map(spaces.get, move.copied):
            if space is None or copied[space.disk] + sizes[move[:2]] > space.space_bytes:
                return False
            copied[space.disk] += sizes[move[:2]]
    return True


def crowded_brokers(client: HttpClient, brokers: Sequence[BrokerData]) -> set[int]:
    """Return the brokers whose disks are past the mark, or none if the nodes' release is too old to say."""
    try:
        return {broker_id for broker_id, space in read_spaces(client, brokers).items() if space.space_bytes < 0}
    except RequestFailure as failure:
        if failure.status not in (HTTPStatus.NOT_FOUND, HTTPStatus.FORBIDDEN):
            raise
        return set()
