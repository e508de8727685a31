"""A first node that has formed a second quorum gives it up for the older one, and nothing else stops a node (V14)."""

import shutil
import uuid
from dataclasses import replace
from pathlib import Path

import pytest
from msgspec import structs

from broker.configuration.meta_properties import format_directory
from broker.formation import second_quorum
from kraft.errors import OtherHistoryError
from kraft.formation import set_journal_aside
from kraft.peers.frames import Hello, Introduction, member_claim
from kraft.peers.origins import dated_origin
from kraft.status import MemberClaim, QuorumStatus, VoterStatus
from kraft.voter_set import Lineage, VoterRecord, VoterSet
from metadata.image import Image
from tests.broker.nodes import leader_on, ready, send, set_aside, three_nodes, values
from tests.clusters import create
from tests.waiting import until

OWN_DIRECTORY, LOST_DIRECTORY = uuid.UUID(int=1), uuid.UUID(int=2)
EARLIER, OWN, LATER = (dated_origin(uuid.uuid4(), now_ms).bytes for now_ms in (1000, 2000, 3000))
UNDATED = uuid.uuid4().bytes


def voters(*node_ids):
    return tuple(VoterStatus(node_id, "host", 1, 0, 0, 0, directory_ok=True) for node_id in node_ids)


@pytest.mark.parametrize(
    ("claim", "own", "first_voters_count", "gives_up"),
    [
        pytest.param(MemberClaim(2, EARLIER, LOST_DIRECTORY), {}, 1, True, id="a voter of an older quorum"),
        pytest.param(MemberClaim(2, EARLIER), {}, 1, True, id="a broker of an older quorum"),
        pytest.param(MemberClaim(2, UNDATED), {}, 1, True, id="an earlier release has formed the other"),
        pytest.param(MemberClaim(2, OWN), {}, 1, False, id="a recovered copy of this quorum"),
        pytest.param(MemberClaim(2, EARLIER, OWN_DIRECTORY), {}, 1, False, id="a copy from before the origin"),
        pytest.param(MemberClaim(2, LATER), {}, 1, False, id="a younger quorum"),
        pytest.param(MemberClaim(2, EARLIER), {"origin": UNDATED}, 1, False, id="its own age is unknown"),
        pytest.param(MemberClaim(2, UNDATED), {"generation": 1}, 1, False, id="it was recovered"),
        pytest.param(MemberClaim(2, EARLIER), {"voters": voters(1, 4)}, 1, False, id="it has grown"),
        pytest.param(MemberClaim(2, EARLIER), {}, 3, False, id="three voters have formed it"),
    ],
)
def test_v14_only_an_older_quorum_stops_a_voter_that_formed_its_own(claim, own, first_voters_count, gives_up):
    alone = QuorumStatus(1, 1, 1, 9, 9, 1, 9, 1, voters(1), directory_id=OWN_DIRECTORY, origin=OWN)
    image = structs.replace(Image.empty("c"), first_voters_count=first_voters_count)
    obeyed = second_quorum.claim_to_obey(replace(alone, member_claims=(claim,), **own), image)
    assert obeyed == (claim if gives_up else None)


@pytest.mark.parametrize(
    ("claimed_ids", "listed_port", "is_claimed"),
    [((1,), 7, True), ((3,), 1, False), ((), 1, False)],
)
def test_a_node_that_looks_for_another_node_at_this_address_claims_nothing(claimed_ids, listed_port, is_claimed):
    def hello(node_id, listed):
        introduction = Introduction(("host", node_id), may_vote=True, process_id=b"", lineage=None, voters=listed)
        return Hello("kraft-peer", 1, 1, "c", node_id, bytes(16), (1,), introduction, claimed_ids)

    listed = VoterSet({1: VoterRecord(LOST_DIRECTORY.bytes, ("host", listed_port))}, Lineage(2, EARLIER + UNDATED), 5)
    expected = MemberClaim(2, EARLIER, LOST_DIRECTORY) if is_claimed else None
    assert member_claim(hello(2, listed), own=hello(1, None)) == expected


@pytest.mark.ci
async def test_v14_a_second_quorum_stops_serving_and_its_records_are_set_aside(tmp_path: Path):
    async with three_nodes(tmp_path) as three:
        cluster, folder = three.cluster, three.cluster.directories[1]
        await until(lambda: all(node.quorum.status().origin for node in three.nodes.values()))
        pay = await create(three.nodes[1], "pay", 1, 3, min_insync_replicas="2")
        await three.send(pay, b"of the cluster")
        await three.close()

        shutil.rmtree(folder)
        format_directory(folder, cluster_id=cluster.cluster_id, node_id=1, voter_directories={1: uuid.uuid4()})
        alone = f"controller.quorum.voters={cluster.directories.voters.split(',')[0]}"
        second = await ready((await cluster.start_node(1, alone)).node)
        await until(lambda: second.quorum.status().origin)
        await send(await leader_on(second, await create(second, "pay")), b"of the second quorum")

        await three.start(2, 3)
        await until(second.failed.is_set)
        assert isinstance(second.failure, OtherHistoryError)
        assert second.failure.gives_up_journal
        await cluster.members[1].stop()
        set_journal_aside(second.config.metadata_directory, "set-aside")

        async with cluster.running(1, alone) as stopped:
            await until(lambda: "Restart the node" in stopped.readiness()[0])
            assert set_aside(folder / "data") == [b"of the second quorum"]
            assert stopped.broker_epoch is None

        three.nodes[1] = await ready((await cluster.start_node(1, alone)).node)
        await three.all_in_sync(pay)
        assert await values(await three.leading(pay)) == [b"of the cluster"]
        assert not any(node.failed.is_set() for node in three.nodes.values())
