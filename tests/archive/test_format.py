"""Objects, manifests and checkpoints read as they were written, and no changed byte goes unnoticed."""

import random
from uuid import UUID

import pytest

from archive import frames, manifests, objects
from archive.checkpoints import Checkpoint, checkpoint_numbers, create_checkpoint, read_checkpoint
from archive.names import FileKind, Writer, parse_key
from archive.objects import build_object, decode_object, is_part_at
from archive.partition_files import PartitionFiles
from archive.store import DamagedFileError, NewerFormatError
from wire.record_batch import build_batch, iterate_batches

TOPIC = UUID(int=7)
WRITER = Writer(UUID(int=9), random.Random(1).getrandbits)


def batch(offset, size_bytes=10):
    return build_batch([(None, bytes(size_bytes), (), 1000 + offset)] * 2, base_offset=offset, leader_epoch=offset // 4)


def an_object(base_offset, end_offset, parts=None, aborts=()):
    parts = [batch(offset) for offset in range(base_offset, end_offset, 2)] if parts is None else parts
    return build_object(
        parts, topic_id=TOPIC, partition=3, base_offset=base_offset, end_offset=end_offset, aborts=aborts
    )


async def test_every_offset_is_found_in_its_block_also_next_to_holes(store, monkeypatch):
    monkeypatch.setattr(objects, "BLOCK_BYTES", 400)
    chance, offsets = random.Random(2), [4, 6, 10, 12, 14, 30, 32, 34, 36, 50]
    batches = [batch(offset, chance.randrange(200)) for offset in offsets]
    files = PartitionFiles(store, TOPIC, 3)
    stored = an_object(2, 60, [b"".join(batches[:3]), b"", b"".join(batches[3:])])
    (entry,) = (await files.append(files.empty_manifest(number=1, offset=2), stored, WRITER)).objects
    head = await files.read_head(entry)
    assert (head.last_leader_epoch, entry.newest_ms) == (12, 1050)
    assert 2 < len(head.blocks) < len(offsets)
    assert (await files.read_object(entry)).batches == await files.read_blocks(entry, head.blocks) == b"".join(batches)
    for offset in range(2, 52):
        data = await files.read_blocks(entry, [head.blocks[head.block_index(offset)]])
        assert next(one for one in offsets if one + 2 > offset) in [one.base_offset for one in iterate_batches(data)]
    assert head.block_index(52) == len(head.blocks)


def test_a_read_gets_only_the_aborts_of_its_range():
    """With one that has ended, a client would drop the producer's next, committed transaction."""
    head = an_object(10, 20, aborts=[(1, 2, 12), (2, 16, 40)]).head
    assert head.aborted_transactions(12, 16) == ((1, 2),)
    assert head.aborted_transactions(13, 17) == ((2, 16),)


def test_an_object_is_part_of_another_only_with_equal_bytes_and_aborts(monkeypatch):
    monkeypatch.setattr(objects, "crc32c", lambda *_: 0)  # all CRCs collide
    whole, position = an_object(0, 6, aborts=[(1, 0, 1), (2, 2, 3), (3, 4, 5)]), len(batch(0))
    assert is_part_at(whole, position, an_object(2, 4, aborts=[(2, 2, 3)]))
    assert not is_part_at(whole, position, an_object(2, 4))
    assert not is_part_at(whole, position, an_object(2, 4, [batch(2)[:-1] + b"?"], aborts=[(2, 2, 3)]))
    assert not is_part_at(an_object(0, 6), 0, an_object(0, 4, [batch(0)])), "the part lacks a batch at its end"


def test_every_changed_or_missing_byte_is_damage():
    data = an_object(0, 4, aborts=[(1, 0, 3)]).data
    for at in range(len(data)):
        for broken in (data[:at], data[:at] + bytes([data[at] ^ 0x10]) + data[at + 1 :], data + data[at:]):
            with pytest.raises(DamagedFileError, match="the file is damaged"):
                decode_object(broken, label="the file")


def test_a_later_format_is_named(monkeypatch):
    with monkeypatch.context() as later:
        later.setattr(frames, "FORMAT_VERSION", 3)
        data = an_object(0, 2).data
    with pytest.raises(NewerFormatError, match="has format 3"):
        decode_object(data, label="the file")


async def test_a_manifest_moves_full_pages_out_and_is_trimmed_within_them(store, monkeypatch):
    monkeypatch.setattr(manifests, "PAGE_ENTRIES", 3)
    files = PartitionFiles(store, TOPIC, 3)
    draft = files.empty_manifest(number=1, offset=0)
    for offset in range(0, 32, 4):
        draft = await files.append(draft, an_object(offset, offset + 4), WRITER)
    assert (len(draft.pages), len(draft.objects)) == (2, 2)
    for start in (0, 3, 4, 11, 12, 17, 25, 32, 40):
        draft = await files.trim(files.next_manifest(draft), start)
        manifest = await files.read_manifest(await files.put_manifest(draft, WRITER))
        entries = [entry async for entry in files.objects_from(manifest, 0)]
        assert [entry.base_offset for entry in entries] == list(range(start // 4 * 4, 32, 4))
        assert (manifest.start_offset, manifest.end_offset) == (start, max(start, 32))
        assert manifest.size_bytes == sum(entry.size_bytes for entry in entries)
    keys = [parse_key(key) async for key in store.list("")]
    assert {(key.topic_id, key.partition, key.writer_id) for key in keys} == {(TOPIC, 3, WRITER.writer_id)}
    assert sorted(key.number for key in keys if key.kind is FileKind.MANIFEST) == list(range(2, 11))


async def test_an_intact_object_under_the_name_of_another_is_damage(store):
    files = PartitionFiles(store, TOPIC, 3)
    (entry,) = (await files.append(files.empty_manifest(number=1, offset=0), an_object(0, 2), WRITER)).objects
    await store.put(files.prefix + entry.name, an_object(2, 4).data)
    for read in (files.read_object, files.read_head):
        with pytest.raises(DamagedFileError, match="other offsets"):
            await read(entry)


async def test_a_number_has_one_checkpoint(store):
    first, other, tenth = (
        Checkpoint(number=number, created_ms=5, cluster_id=name) for number, name in [(9, "a"), (9, "b"), (10, "a")]
    )
    assert [await create_checkpoint(store, one) for one in (first, other, tenth)] == [True, False, True]
    assert await checkpoint_numbers(store) == [9, 10]
    assert await read_checkpoint(store, 9) == first
