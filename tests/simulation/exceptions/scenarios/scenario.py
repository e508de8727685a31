"""What all scenarios share: their phases, and the check of the records that they have written."""

from collections import Counter

from tests.simulation.exceptions.clients import attempts, pause, read_committed


class Scenario:
    """The work of one client. Several clients do it in one cluster, each with names that begin with its own."""

    sizes = (1,)
    """The numbers of nodes with which the sweep runs it."""

    def __init__(self, world, name: str) -> None:
        self.world = world
        self.name = name
        self.exactly_once: list[str] = []
        self.at_least_once: list[str] = []
        self.never: list[str] = []
        self.offsets: dict[str, int] = {}
        """The offset that the node has named for a value."""

    @classmethod
    async def prepare_cluster(cls, world) -> None:
        """Set up what all clients of the scenario use."""

    async def prepare(self) -> None:
        """Set up what this client needs, before any bug."""

    async def act(self) -> None:
        raise NotImplementedError

    async def end(self) -> None:
        """Stop what still runs after `act`."""

    def expect(self, actual: object, expected: object) -> None:
        if actual != expected:
            self.world.note("history", f"{self.name} has {actual} instead of {expected}")

    async def check(self) -> None:
        """Compare the cluster's state with what this client was told."""
        for backoff_s in attempts("a transaction is still open after its timeout"):
            values, is_open = await read_committed(self.world)
            if not is_open:
                break
            await pause(backoff_s)
        counts = Counter(values.values())
        self.expect([counts[value] for value in self.exactly_once], [1] * len(self.exactly_once))
        self.expect([value for value in self.at_least_once if not counts[value]], [])
        self.expect([value for value in self.never if counts[value]], [])
        self.expect([values.get(offset) for offset in self.offsets.values()], list(self.offsets))

    async def state(self) -> object:
        """Return what the cluster says about this client's work, which a reload must not change."""
        return (await read_committed(self.world))[0]
