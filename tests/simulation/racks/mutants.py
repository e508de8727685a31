"""Bugs of followers that serve consumers (KIP-392): runs with racks must find each."""

from collections.abc import Iterator
from contextlib import AbstractContextManager
from typing import Any
from unittest.mock import patch

from broker.fetches.fetch_values import FetchResult
from broker.fetches.rack_reader import RackReader
from broker.replication.replica import Fetched, Replica
from tests.simulation.harness.kinds import RACK_TRANSACTIONS
from tests.simulation.harness.mutant import Mutants

MUTANTS = Mutants()
mutant = MUTANTS.add


def _followers_read_with(**wrong: Any) -> AbstractContextManager[object]:
    """Change arguments of a follower's reads. Each keyword has a function of the log and the right arguments."""
    real = Replica._read

    def read(replica: Replica, *args: Any, **how: Any) -> Fetched:
        if not replica.is_leader:
            how |= {name: value_of(replica.log, how) for name, value_of in wrong.items()}
        return real(replica, *args, **how)

    return patch.object(Replica, "_read", read)


@mutant("a follower serves records beyond its high watermark", "S12", kind=RACK_TRANSACTIONS)
def followers_serve_beyond_the_watermark() -> Iterator[None]:
    def upper_offset(log: Any, how: dict[str, Any]) -> int:
        return how["upper_offset"] if how["lists_aborted"] else log.log_end_offset

    with _followers_read_with(upper_offset=upper_offset):
        yield


@mutant("a follower serves open transactions with read_committed", "T1", "T2", "T5", kind=RACK_TRANSACTIONS)
def followers_serve_open_transactions() -> Iterator[None]:
    with _followers_read_with(upper_offset=lambda log, _: log.high_watermark):
        yield


@mutant("a follower lists no aborted transactions", "T1", "T2", "T5", kind=RACK_TRANSACTIONS)
def followers_list_no_aborts() -> Iterator[None]:
    with _followers_read_with(lists_aborted=lambda *_: False):
        yield


@mutant("a follower that can't serve a consumer returns an error", "S31", kind=RACK_TRANSACTIONS)
def followers_do_not_name_the_leader() -> Iterator[None]:
    with patch.object(RackReader, "refuse", lambda _, refused, *__: FetchResult(None, refused)):
        yield
