"""Where a node looks for each of the others.

An address has one of four sources. The log and the brokers' registrations are the quorum's own word. The configuration
and the hellos of other nodes are hints, which lead a node with an empty or an old log to the present voters.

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
        """Note the voters that another node knows, if they are the latest, and where it has found some of them."""
        self._moved |= moved
        if voters.index > self._reported.index:
            self._reported = voters

    def node_ids(self, *, has_leader: bool) -> set[int]:
        """The nodes to connect to. Configured ones may have left long ago, so they count only without a leader."""
        found = {*self.voters.members, *self.registered, *self._later_voters().members}
        return (found if has_leader else found | self._configured.keys()) - {self._own_id}

    def known(self, node_id: int) -> list[Address]:
        """The addresses that the quorum has for a node."""
        return _each_once(_address_in(self.voters, node_id), self.registered.get(node_id))

    def to_dial(self, node_id: int) -> list[Address]:
        """The addresses to try in turn, the most likely one first."""
        later = _address_in(self._later_voters(), node_id)
        return _each_once(later, *self.known(node_id), self._moved.get(node_id), self._configured.get(node_id))

    def _later_voters(self) -> VoterSet:
        return self._reported if self._reported.index > self.voters.index else VoterSet({})


def _address_in(voters: VoterSet, node_id: int) -> Address | None:
    record = voters.members.get(node_id)
    return None if record is None else record.address


def _each_once(*addresses: Address | None) -> list[Address]:
    return [address for address in dict.fromkeys(addresses) if address is not None]
