"""The names and the order of what brokers store and send: a renamed class keeps its old tag (`tag="OldName"`)."""

import ast
from pathlib import Path
from typing import get_args

import msgpack
import msgspec
import pytest

from metadata import codec
from metadata.answers import AdminAnswer
from metadata.commands import Command, PartitionAssignment, PartitionChange, Placement
from metadata.image import CommandId, Endpoint, Partition
from metadata.requests import AdminRequest, ConfigChange, InSyncReplicasChange

CODECS = {
    "proposal": (codec.decode_proposal, codec.encode_proposal),
    "request": (codec.decode_request, codec.encode_request),
    "answer": (codec.decode_answer, codec.encode_answer),
    "snapshot": (codec.decode_snapshot, codec.encode_snapshot),
}
LINES = [line for line in Path(__file__).with_name("encodings.txt").read_text().splitlines() if line[0] != "#"]
ENCODINGS = [(kind, ast.literal_eval(f"b'{data}'")) for kind, data in (line.split(" ", 1) for line in LINES)]


def shortest(kind: str, data: bytes) -> bytes:
    """A struct of more than 15 fields gets a longer header from msgspec, however many of them it leaves out."""
    if kind != "snapshot":
        return data[:1] + msgpack.packb(msgpack.unpackb(data[1:], strict_map_key=False))
    *version, _length = codec.SNAPSHOT_HEADER.unpack_from(data)
    return msgpack.packb([version, msgpack.unpackb(data[codec.SNAPSHOT_HEADER.size :], strict_map_key=False)])


@pytest.mark.parametrize(("kind", "data"), ENCODINGS)
def test_a_value_keeps_its_bytes(kind, data):
    decode, encode = CODECS[kind.removeprefix("old-")]
    value = decode(data)
    if kind in CODECS:
        assert shortest(kind, encode(value)) == shortest(kind, data)


@pytest.mark.parametrize(("kind", "data"), ENCODINGS)
def test_another_library_reads_the_same(kind, data):
    body = data[codec.SNAPSHOT_HEADER.size if "snapshot" in kind else 1 :]
    assert msgpack.unpackb(body, strict_map_key=False) == msgspec.msgpack.decode(body)


def test_every_kind_has_an_example():
    values = [CODECS[kind][0](data) for kind, data in ENCODINGS if kind in CODECS]
    kinds = {type(getattr(value, "command", getattr(value, "request", value))) for value in values}
    assert {*get_args(Command), *get_args(AdminRequest), *get_args(AdminAnswer)} <= kinds


@pytest.mark.parametrize(
    ("kind", "fields"),
    [
        (Endpoint, "host port"),
        (CommandId, "broker_id broker_epoch sequence"),
        (
            Partition,
            (
                "replicas in_sync_replicas eligible_leader_replicas leader leader_epoch leader_broker_epoch "
                "partition_epoch last_known_leader adding_replicas removing_replicas original_replicas"
            ),
        ),
        (PartitionAssignment, "replicas leader leader_broker_epoch"),
        (Placement, "replicas adding_replicas removing_replicas original_replicas"),
        (
            PartitionChange,
            (
                "topic_id partition expected_partition_epoch expected_leader_epoch leader leader_broker_epoch "
                "in_sync_replicas eligible_leader_replicas last_known_leader joining_broker_epochs unclean placement "
                "ends_leader_epoch"
            ),
        ),
        (ConfigChange, "name value operation"),
        (InSyncReplicasChange, "topic_id partition leader_epoch partition_epoch in_sync_replicas"),
    ],
)
def test_a_struct_encoded_as_an_array_keeps_the_order_of_its_fields(kind, fields):
    assert list(kind.__struct_fields__) == fields.split()
