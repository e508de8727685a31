"""Kraft answers requests about transactions as Kafka does: see `conversation`."""

import pytest
from msgspec.structs import replace

from broker.transactions import transitions
from broker.transactions.transaction import State
from broker.transactions.transitions import LAST_EPOCH, initialize
from tests.api.kafka.transactions.conversation import FOLDER, KRAFT_SETTINGS, play
from tests.clusters import RealCluster


def initialize_late(known, expected, *others):
    """The second instance of a producer gets the last epoch, which saves 32,765 synced writes."""
    if (known.state, known.producer.epoch, expected) == (State.EMPTY, 0, None):
        known = replace(known, producer=known.producer._replace(epoch=LAST_EPOCH - 1))
    return initialize(known, expected, *others)


@pytest.mark.parametrize("file", sorted(FOLDER.glob("*.txt")), ids=lambda file: file.stem)
async def test_the_answers_are_kafkas(tmp_path, monkeypatch, file):
    if file.stem == "last_epoch":
        monkeypatch.setattr(transitions, "initialize", initialize_late)
    recorded = file.read_text()
    async with RealCluster(tmp_path, settings=KRAFT_SETTINGS) as cluster:
        assert await play(recorded, cluster.nodes[0].listener.port) == recorded
