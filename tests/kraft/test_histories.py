"""Voters whose directories come from a backup use indexes and terms again; no log takes entries of another (S22)."""

from dataclasses import replace
from types import SimpleNamespace
from uuid import UUID

import pytest
from crc32c import crc32c

from kraft.core import Core
from kraft.errors import WrongVotersError
from kraft.files.disk import PosixDisk
from kraft.formation import open_journal
from kraft.histories import LEADS_S
from kraft.peers.transport import PeerTransport
from kraft.quorum_config import QuorumConfig
from tests.kraft.peer_messages import Peer, entry
from tests.kraft.simulated_cluster import simulated

FORMED = (2, 0)
OWN = [entry(3, 1), entry(4, 1)]


def appended(term, prev, *entries, **more):
    fields = {"prev_log_index": prev[0], "prev_log_term": prev[1], "entries": list(entries), "commit_index": 9}
    return term, fields | more


@pytest.mark.parametrize(
    ("term", "fields"),
    [
        pytest.param(*appended(2, FORMED, entry(3, 2)), id="another term at a committed index"),
        pytest.param(*appended(2, (4, 2), entry(5, 2)), id="another term before the entries"),
        pytest.param(*appended(2, FORMED, entry(3, 1, "other")), id="another command in the same term"),
        pytest.param(*appended(2, (4, 1), entry(5, 2), digest=(3, 7)), id="other commands before the entries"),
        pytest.param(*appended(2, FORMED, last_log_index=3), id="a log that lacks a committed entry"),
    ],
)
def test_s22_a_leader_of_another_history_is_ignored_and_named(term, fields):
    with simulated(3, start=False) as cluster:
        core = cluster.start(1)
        Peer(cluster, 2).append(1, FORMED, *OWN, commit=4)
        core.leader = None
        assert Peer(cluster, 3).say("append_entries", term, **fields) == []
        assert (core.journal.entries_between(3, 9), core.term) == (OWN, 1)
        assert (core.leader_id, core.foreign_leader_id) == (None, 3)
        assert Peer(cluster, 3).say("pre_vote", 9, last_log_index=99, last_log_term=8) == []
        assert core.foreign.leader_id(core.now() + LEADS_S) is None


def test_a_leader_of_the_same_history_passes_the_comparison():
    with simulated(3, start=False) as cluster:
        core = cluster.start(1)
        Peer(cluster, 2).append(1, FORMED, *OWN, commit=4)
        digest = (3, crc32c(OWN[0][0] + OWN[1][0]))
        term, fields = appended(2, (4, 1), entry(5, 2), digest=digest, last_log_index=5)
        [answer] = Peer(cluster, 3).say("append_entries", term, **fields)
        assert (answer["next_node_idx"], core.foreign_leader_id) == (6, None)


def test_s22_a_starting_voter_yields_to_one_that_has_committed_more():
    with simulated(3, start=False) as cluster:
        core = cluster.start(1)
        restored, survivor = Peer(cluster, 2), Peer(cluster, 3)
        core.connected |= core.others
        core.campaign_at = core.now()
        cluster.tick(cluster.nodes[1])
        restored.say("response_pre_vote", 0, campaign_term=1, granted=True)
        assert core.term == 0
        survivor.say("response_pre_vote", 0, campaign_term=1, granted=False, commit_index=9, last_log_term=0)
        assert core.term == 0


def test_a_voter_does_not_start_with_other_voters_than_its_journal_has(tmp_path):
    def config(*voters):
        return QuorumConfig(
            "cluster", 1, UUID(int=1), dict.fromkeys(voters, ("127.0.0.1", 1)), ("127.0.0.1", 1), str(tmp_path)
        )

    formed = replace(config(1, 2, 3), initial_directories={voter: UUID(int=voter) for voter in (1, 2, 3)})
    open_journal(formed, PosixDisk(str(tmp_path))).close()
    before = {name: (tmp_path / name).read_bytes() for name in ("journal", "term-and-vote")}
    with pytest.raises(WrongVotersError, match=r"names the voters \[1\], but .* \[1, 2, 3\]"):
        Core(config(1), SimpleNamespace(recovery_index=0), PeerTransport(config(1), wake=lambda: None))
    assert {name: (tmp_path / name).read_bytes() for name in before} == before
