"""The addresses at which a node looks for each of the other nodes.

An address has one of four sources. Two belong to the quorum itself: the voters in the log, and the brokers'
registrations. The other two are only hints: the configuration, and the hellos of other nodes. The hints lead a node
with an empty or an old log to the present voters.

Pure: no disk, no clock, no network.
"""

from collections.abc import Mapping

from kraft.voter_set import Address, VoterSet


class Addresses:
    """The addresses that one node knows, by node id."""

    def __init__(self, own_id: int, configured: Mapping[int, Address]) -> None:
        self.voters = VoterSet.configured(configured, {})
        self.registered: dict[int, Address] = {}
        self._own_id = own_id
        self._configured = configured
        self._reported = VoterSet({})
        self._moved: dict[int, Address] = {}

    def on_hello(self, voters: VoterSet, moved: Mapping[int, Address]) -> None:
        """Take the hints in another node's hello.

        `voters` is that node's set of voters, which is kept if no hello has reported a later set. `moved` has the
        voters that the node has found at another address than their logged address.
        """
        self._moved |= moved
        if voters.index > self._reported.index:
            self._reported = voters

    def node_ids(self, *, has_leader: bool) -> set[int]:
        """Return the ids of the nodes to dial.

        The configured voters are added only while no leader is known, because they may have left the cluster long ago.
        """
        found = {*self.voters.members, *self.registered, *self._later_voters().members}
        return (found if has_leader else found | self._configured.keys()) - {self._own_id}

    def known(self, node_id: int) -> list[Address]:
        """Return the addresses that the quorum has for a node, as a voter and as a registered broker, without hints."""
        return _each_once(_address_in(self.voters, node_id), self.registered.get(node_id))

    def to_dial(self, node_id: int) -> list[Address]:
        """Return all addresses of a node, including hints, in the order in which to try them."""
        later = _address_in(self._later_voters(), node_id)
        return _each_once(later, *self.known(node_id), self._moved.get(node_id), self._configured.get(node_id))

    def _later_voters(self) -> VoterSet:
        return self._reported if self._reported.index > self.voters.index else VoterSet({})


def _address_in(voters: VoterSet, node_id: int) -> Address | None:
    record = voters.members.get(node_id)
    return None if record is None else record.address


def _each_once(*addresses: Address | None) -> list[Address]:
    return [address for address in dict.fromkeys(addresses) if address is not None]
