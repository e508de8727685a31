"""A stream ends if its node can't reach a leader (L6), but not for other failures, and not before it has served."""

from contextlib import closing
from types import SimpleNamespace

import pytest

from api.http.protocol.errors import ApiError
from api.http.protocol.in_flight import HttpBytesInFlight, count_request_bytes
from api.http.reads.tails import Tails
from api.http.streams.reader import StreamReader

REACHED, UNREACHED, NO_LEADER = 1, 2, -1


class Reader(StreamReader):
    """Its partitions have these leaders. Those of REACHED always have records, and the others fail with `status`."""

    def __init__(self, *leaders, status=503):
        topic = SimpleNamespace(topic_id="t")
        node = SimpleNamespace(
            image=SimpleNamespace(topics={"t": topic}, partition=lambda _, at: SimpleNamespace(leader=leaders[at])),
            is_controller_unreachable=False,
            port_probes=SimpleNamespace(unreached_ports=lambda: [SimpleNamespace(owner_id=UNREACHED)]),
        )
        offsets = dict.fromkeys(range(len(leaders)), 0)
        count_request_bytes(HttpBytesInFlight(1 << 20))
        super().__init__(SimpleNamespace(node=node), Tails(None), topic, offsets, isolation=None, grows=False)
        self.leaders, self.status, self.fetched = leaders, status, []

    async def _fetch(self, at, *_limits):
        self.fetched.append(at)
        if self.leaders[at] != REACHED:
            raise ApiError(self.status, self.status, "the read has failed")
        return SimpleNamespace(end_offset=10**6, has_moved=True)


async def test_l6_each_reached_partition_is_read_once_and_then_the_second_failure_ends_the_stream():
    with closing(Reader(UNREACHED, UNREACHED, REACHED, UNREACHED, REACHED)) as reader:
        assert [(await reader.read(1)).partition for _ in range(2)] == [2, 4]
        with pytest.raises(ApiError):
            await reader.read(1)
    assert reader.fetched == [0, 2, 4, 1]


@pytest.mark.parametrize(("first_leader", "status"), [(NO_LEADER, 503), (UNREACHED, 429), (UNREACHED, 507)])
async def test_neither_a_failure_elsewhere_nor_an_answer_counts_against_the_leader(first_leader, status):
    with closing(Reader(first_leader, UNREACHED, status=status)) as reader:
        assert await reader.read(1) is None
    assert reader.fetched == [0, 1]
