"""No two producers ever get the same id, from whichever broker (KIP-730)."""

from uuid import NAMESPACE_OID, uuid5

from metadata.answers import ProducerIdsAllocated
from metadata.commands import BeginTimeline
from metadata.requests import AllocateProducerIdsRequest
from tests.metadata.harness.world import World
from wire.errors import ErrorCode


def allocate(world: World, broker_id: int, **other):
    request = AllocateProducerIdsRequest(broker_id=broker_id, broker_epoch=world.epoch(broker_id))
    return world.ask(request, **other)


def test_blocks_never_overlap():
    world = World(brokers=2)
    blocks = [allocate(world, broker_id) for broker_id in (1, 2, 2, 1)]
    assert [block.first_producer_id for block in blocks] == [0, 1000, 2000, 3000]
    assert all(isinstance(block, ProducerIdsAllocated) and block.count == 1000 for block in blocks)
    assert world.image.next_producer_id == 4000


def test_s13_metadata_from_a_backup_gives_other_ids_than_the_history_that_it_has_lost():
    blocks = []
    for timeline in ("lost", "from the backup"):
        world = World(brokers=1)
        world.upgrade()
        world.propose(BeginTimeline(timeline_id=uuid5(NAMESPACE_OID, timeline)))
        blocks += [allocate(world, 1).first_producer_id for _ in range(100)]
    assert len(set(blocks)) == 200


def test_a_retry_gets_the_block_of_the_first_try():
    world = World(brokers=1)
    first = allocate(world, 1, command_id=world.command_id(1, 0))
    assert allocate(world, 1, command_id=world.command_id(1, 0)) == first
    assert world.image.next_producer_id == 1000


def test_a_broker_gets_no_ids_under_an_earlier_epoch():
    world = World(brokers=1)
    old = world.epoch(1)
    world.start(1, incarnation=2)
    answer = world.ask(AllocateProducerIdsRequest(broker_id=1, broker_epoch=old))
    assert answer.code == ErrorCode.STALE_BROKER_EPOCH
    assert world.ask(AllocateProducerIdsRequest(broker_id=7, broker_epoch=1)).code == ErrorCode.BROKER_ID_NOT_REGISTERED


def test_ids_go_on_after_a_snapshot():
    world = World(brokers=1)
    allocate(world, 1)
    world.restore()
    assert allocate(world, 1).first_producer_id == 1000
