"""`kraft backup` beside the applications and the faults, and at the end a restore of what it has written (R5, R7)."""

import json
from random import Random
from typing import Final, NamedTuple

from archive.checkpoints import checkpoint_numbers, read_checkpoint
from tests.simulation.everything.advice import Advice
from tests.simulation.everything.clients import Clients
from tests.simulation.everything.cluster import WholeCluster
from tests.simulation.everything.ledger import FIRST_PLAIN_VALUE, TOPICS, Record, require_none

OPTIONS: Final = ("", "", "--wait 100ms", "--keep 1", "--keep 1 --wait 100ms", "--keep 2")
"""Many transactions outlast the short wait, and leave the checkpoint incomplete."""


class Claim(NamedTuple):
    """The records that a checkpoint must restore."""

    url: str
    checkpoint: int
    records: set[Record]


class Backups:
    def __init__(self, cluster: WholeCluster, clients: Clients, advice: Advice) -> None:
        self._cluster = cluster
        self._clients = clients
        self._advice = advice
        self._rng = Random(f"{cluster.seed} backups")
        self._claims: list[Claim] = []

    async def back_up(self) -> None:
        """A backup that ends with 0 claims all that the cluster owed when it began.

        Any checkpoint, also an incomplete one, claims the results of the transactions whose offsets it has.
        """
        cluster, ledger, options = self._cluster, self._cluster.ledger, self._rng.choice(OPTIONS)
        url, owed = f"/simulated/backup-of-{cluster.cluster_id}", ledger.owed()
        finished = await self._advice.type(f"kraft backup {url} {options} --format json")
        if finished.stdout:
            number = json.loads(finished.stdout)["checkpoint"]
            ledger.counts["incomplete backups" if finished.exit_code else "backups"] += 1
            results = await self._results_of_offsets(url, number)
            self._claims.append(Claim(url, number, results if finished.exit_code else results | owed))
        if "--keep" in options:
            await self._forget_deleted(url)

    async def _results_of_offsets(self, url: str, number: int) -> set[Record]:
        """A transaction commits its own number as the offset of the group that has the name of its producer."""
        checkpoint = await read_checkpoint(self._cluster.store_at(url).content, number)
        offsets = {(group_id, commit.offset) for group_id, commits in checkpoint.groups.items() for commit in commits}
        ledger = self._cluster.ledger
        return {
            record
            for record in ledger.owed()
            if record.value < FIRST_PLAIN_VALUE and ledger.history.offset_of(record.value) in offsets
        }

    async def _forget_deleted(self, url: str) -> None:
        """Only a checkpoint that has a newer one may be gone."""
        numbers = await checkpoint_numbers(self._cluster.store_at(url).content)
        deleted = [
            claim
            for claim in self._claims
            if claim.url == url and claim.checkpoint not in numbers and claim.checkpoint < max(numbers, default=0)
        ]
        self._cluster.ledger.counts["deleted checkpoints"] += len(deleted)
        self._claims = [claim for claim in self._claims if claim not in deleted]

    async def check_all(self) -> None:
        cluster, historian = self._cluster, self._clients.historian
        for number, claim in enumerate(self._claims):
            prefix = f"restored-{number}-"
            await self._advice.insist(
                f"kraft restore {claim.url} --checkpoint {claim.checkpoint} --topics '{'|'.join(TOPICS)}' "
                f"--prefix {prefix} -r 1",
                promise="R5",
            )
            reading = historian.run(historian.read_topics(tuple(prefix + name for name in TOPICS)), "restored")
            await self._advice.until(reading.done, "the restored topics read")
            restored = {record._replace(topic=record.topic.removeprefix(prefix)) for record in reading.result()}
            cluster.ledger.counts["restored records"] += len(restored)
            lacking = cluster.ledger.lacking(claim.records, restored)
            require_none("R5", lacking, f"are not in checkpoint {claim.checkpoint}, which claims them")
