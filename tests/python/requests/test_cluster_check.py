"""A client stays with the cluster behind the addresses that its user gave (N1). The nodes are stand-ins."""

import json
import math

import pytest

from kraft_log import Client, Refused, Unavailable, __version__
from kraft_log.core.protocol.calls import Answer, Call
from kraft_log.core.protocol.retries import NoAnswerError
from kraft_log.core.requests.session import Session
from kraft_log.core.runtimes.blocking_runtime import BlockingRuntime, run

WRITE = Call("POST", "/records", is_write=True, is_repeatable=False)
OURS, TWIN, OTHER = "shop/first", "shop/second", "other/third"
BLIND, OTHER_BLIND = "shop", "other"
"""Nodes behind a proxy that drops the header. They show only their cluster id."""
EMPTY = "shop?"
"""A node that has no metadata."""


class Addresses(BlockingRuntime):
    """Nodes on the ports 1 to 3 advertise each other. A port leads to the cluster that `clusters` names, or nowhere."""

    def __init__(self, clusters):
        super().__init__()
        self.clusters, self.written_to, self.asked_ports, self.refusing = clusters, [], [], set()

    async def exchange(self, attempt):
        self.asked_ports.append(attempt.server.port)
        if (own := self.clusters.get(attempt.server.port)) is None:
            raise NoAnswerError(attempt.server, "refused", is_sent=False)
        if own == EMPTY and attempt.call.is_write:
            return Answer(
                503,
                {"kraft-cluster": "shop", "kraft-release": __version__},
                b'{"error_code": 50003, "message": "no metadata"}',
            )
        if own == EMPTY:
            return Answer(200, {"kraft-cluster": "shop", "kraft-release": __version__}, b"{}")
        cluster_id, expected = own.partition("/")[0], attempt.headers["Kraft-Cluster"]
        if "/" in own and expected not in ("-", cluster_id, own):
            return Answer(421, {}, b'{"error_code": 42101}')
        if own in self.refusing:
            return Answer(401, {}, b'{"error_code": 40101, "message": "wrong password"}')
        if attempt.call.is_write:
            self.written_to.append((attempt.server.port, own))
        data = [
            {"cluster_id": cluster_id, "broker_id": port, "http": {"host": "127.0.0.1", "port": port}}
            for port in (1, 2, 3)
        ]
        headers = {"kraft-cluster": own, "kraft-release": __version__} if "/" in own and own != expected else {}
        headers["content-type"] = "application/vnd.kraft.partial+json"  # with this type, an answer may lack fields
        return Answer(200, headers, json.dumps({"data": data, "partitions_count": len(own)}).encode())


def connect(clusters, given="127.0.0.1:1", *, finds_nodes=True):
    addresses, settings = Addresses(clusters), Client(given)._settings
    settings.finds_nodes = finds_nodes
    session = Session(settings, addresses)
    write(session)
    return addresses, session


def write(session):
    run(session.request(WRITE, patient=False))


@pytest.mark.parametrize(
    ("ours", "theirs"), [(OURS, TWIN), (OURS, OTHER), (OURS, OTHER_BLIND), (BLIND, OTHER), (BLIND, OTHER_BLIND)]
)
def test_n1_an_advertised_address_that_leads_to_another_cluster_gets_no_write(ours, theirs):
    addresses, session = connect({1: ours, 2: theirs, 3: ours})
    del addresses.clusters[1]
    write(session)
    del addresses.clusters[3]
    with pytest.raises(Unavailable):
        write(session)
    addresses.clusters[3] = theirs  # it has taken the port of the node that stopped
    with pytest.raises(Unavailable):
        write(session)
    assert addresses.written_to == [(1, ours), (3, ours)]


def test_n1_an_address_that_changes_between_two_requests_gets_no_write():
    addresses, session = connect({1: OURS, 2: OURS})
    del addresses.clusters[1]
    write(session)
    addresses.clusters[2] = TWIN
    with pytest.raises(Unavailable, match=r"127\.0\.0\.1:2 was skipped, because it does not respond as a node of"):
        write(session)
    assert addresses.written_to == [(1, OURS), (2, OURS)]


@pytest.mark.parametrize(("given", "learned"), [(OURS, BLIND), (BLIND, OURS)])
def test_nodes_of_one_cluster_with_and_without_the_header_are_both_used(given, learned):
    addresses, session = connect({1: given, 2: learned})
    del addresses.clusters[1]
    write(session)
    assert addresses.written_to == [(1, given), (2, learned)]


@pytest.mark.parametrize("finds_nodes", [True, False])
def test_a_client_follows_its_own_address_says_so_once_and_forgets_the_former_cluster(caplog, finds_nodes):
    addresses, session = connect({1: OURS, 2: OURS}, finds_nodes=finds_nodes)
    assert run(session.size("t")) == len(OURS)
    addresses.clusters[1] = TWIN
    write(session)
    assert run(session.size("t")) == len(TWIN)
    del addresses.clusters[1]
    with pytest.raises(Unavailable):
        write(session)
    assert addresses.written_to == [(1, OURS), (1, TWIN)]
    (message,) = caplog.messages
    assert "127.0.0.1:1 led to cluster shop, and now leads to another cluster with the same id" in message


@pytest.mark.parametrize(("ours", "theirs"), [(OURS, TWIN), (BLIND, OTHER_BLIND)])
def test_a_client_that_uses_only_learned_addresses_looks_at_its_own_now_and_then(caplog, ours, theirs):
    addresses, session = connect({1: ours, 2: ours})
    session.change_node()
    addresses.clusters[1] = theirs
    write(session)
    session._requester.cluster._next_check_s = -math.inf  # a minute later
    write(session)
    assert addresses.written_to == [(1, ours), (2, ours), (1, theirs)]
    assert len(caplog.messages) == 1


def test_a_client_stays_while_one_of_its_own_addresses_leads_to_its_cluster(caplog):
    addresses, session = connect({1: OURS, 2: OURS}, "127.0.0.1:1,127.0.0.1:2")
    addresses.clusters[1] = TWIN  # it has lost its disk, and formed a cluster of its own
    write(session)
    assert (addresses.written_to, caplog.messages) == ([(1, OURS), (2, OURS)], [])


def test_a_node_that_has_given_up_its_second_cluster_does_not_hold_the_client():
    addresses, session = connect({1: TWIN, 2: OURS}, "127.0.0.1:1,127.0.0.1:2", finds_nodes=False)
    addresses.clusters[1] = EMPTY
    run(session.request(WRITE, timeout_s=2))
    assert addresses.written_to == [(1, TWIN), (2, OURS)]


def test_a_login_that_the_new_cluster_refuses_is_reported():
    addresses, session = connect({1: OURS})
    addresses.clusters[1] = TWIN
    addresses.refusing.add(TWIN)
    with pytest.raises(Refused, match="wrong password"):
        write(session)


def test_the_check_costs_one_request_for_each_learned_address():
    addresses, session = connect({1: OURS, 2: OURS})
    addresses.asked_ports.clear()
    write(session)
    session.change_node()
    write(session)
    write(session)
    assert addresses.asked_ports == [1, 2, 2, 2]
