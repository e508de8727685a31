"""Each declaration is Kafka's schema: names, order, versions, nullability, tags, defaults. Random messages can't show a
field that may be null from one that happens not to be; this can.
"""

import re
import warnings
from importlib.resources import files

import pytest

from tests.wire.oracles import KAFKA_4_4, older_name
from tests.wire.random_messages import OWN_TAGS_FROM
from wire.messages import API
from wire.schema import EVER, NO_UUID, Array, Blob, Fixed, Nested, RecordBatches, Text, fields_of, min_bytes

with warnings.catch_warnings():
    warnings.simplefilter("ignore", DeprecationWarning)
    from kafka.protocol.schemas.load_json import load_json  # Kafka's own files lie in kafka-python

SCHEMAS = "kafka.protocol.schemas.resources"
MESSAGES = [
    (api, cls)
    for _, api in sorted(API.items())
    for cls in (api.request, api.response)
    if (files(SCHEMAS) / f"{cls.__name__}.json").is_file()  # kio has the others (test_codec_oracles.py)
]
TYPES = {
    "bool": Fixed("?"),
    "int8": Fixed("b"),
    "int16": Fixed("h"),
    "uint16": Fixed("H"),
    "int32": Fixed("i"),
    "int64": Fixed("q"),
    "float64": Fixed("d"),
    "uuid": Fixed("16s"),
    "string": Text(),
    "bytes": Blob(),
    "records": RecordBatches(),
}
# Structs whose name we changed: Kafka has others of the same name and with different fields.
RENAMED = {
    "ActiveProducer": "ProducerState",
    "AlteredQuotaEntity": "EntityData",
    "DescribedQuota": "EntryData",
    "DescribedQuotaEntity": "EntityData",
    "DescribedTransaction": "TransactionState",
    "DescribedTransactionTopic": "TopicData",
    "DescribeProducersPartitionResult": "PartitionResponse",
    "DescribeProducersTopic": "TopicRequest",
    "DescribeProducersTopicResult": "TopicResponse",
    "ListedTransaction": "TransactionState",
    "OffsetForLeaderPartitionResult": "EpochEndOffset",
    "QuotaAlteration": "EntryData",
    "QuotaAlterationResult": "EntryData",
    "QuotaFilterComponent": "ComponentData",
    "QuotaOperation": "OpData",
    "QuotaValue": "ValueData",
    "QuorumPartition": "PartitionData",
    "QuorumTopic": "TopicData",
}


def schema_of(cls):
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)
        return load_json(cls.__name__, SCHEMAS)


def snake_case(name):
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "_", name).lower()


def parsed_versions(text):
    """'3+', '2-5', '4' or 'none' as a pair."""
    if text == "none":
        return EVER, EVER
    first, _, last = text.partition("-")
    if text.endswith("+"):
        return int(text[:-1]), EVER
    return int(first), int(last or first)


def among(versions, first, last):
    return {version for version in versions if first <= version <= last}


def expected_default(described, kind):
    given = described.get("default")
    if given == "null":
        return None
    match kind:
        case Fixed("?"):
            return str(given).lower() == "true"
        case Fixed("16s"):
            return NO_UUID
        case Fixed():
            return int(str(given), 0) if given is not None else 0
        case Text():
            return given or ""
        case Blob():
            return b""
        case RecordBatches():
            return None
        case Array():
            return []
        case Nested(message):
            return message()


def check_kind(described, kind, versions, path):
    type_name = described["type"]
    if type_name.startswith("[]"):
        assert isinstance(kind, Array), path
        kind, type_name = kind.element, type_name[2:]
    if type_name in TYPES:
        assert kind == TYPES[type_name], path
        return
    assert isinstance(kind, Nested), path
    name = kind.message.__name__
    assert RENAMED.get(name, name) == type_name, path
    check_fields(described["fields"], kind.message, versions, path)


def check_fields(described, cls, versions, path):
    """`versions` are those in which the struct is on the wire."""
    present = [one for one in described if among(versions, *parsed_versions(one["versions"]))]
    fields = [field for field in fields_of(cls) if field.first <= max(versions) and (field.tag or 0) < OWN_TAGS_FROM]
    assert [older_name(cls, one.name) for one in fields] == [snake_case(one["name"]) for one in present], path
    for theirs, ours in zip(present, fields, strict=True):
        where = f"{path}.{ours.name}"
        on_wire = among(versions, *parsed_versions(theirs["versions"]))
        assert among(versions, ours.first, ours.last) == on_wire, where
        nullable = among(on_wire, *parsed_versions(theirs.get("nullableVersions", "none")))
        assert {version for version in on_wire if ours.is_nullable(version)} == nullable, where
        assert ours.tag == theirs.get("tag"), where
        if ours.tag is not None:
            assert among(versions, *parsed_versions(theirs["taggedVersions"])) == on_wire, where
        assert ours.default == expected_default(theirs, ours.kind), where
        assert "flexibleVersions" not in theirs, where
        check_kind(theirs, ours.kind, on_wire, where)


@pytest.mark.parametrize(("api", "cls"), MESSAGES, ids=[cls.__name__ for _, cls in MESSAGES])
def test_a_declaration_is_kafkas_schema(api, cls):
    schema = schema_of(cls)
    assert api.key == schema["apiKey"]
    first, last = parsed_versions(schema["validVersions"])
    declared = {version for version in api.versions if (api.name, version) not in KAFKA_4_4}
    extra = {0, 1, 2} if api.name == "Produce" else set()  # declared to be answered UNSUPPORTED_VERSION (KAFKA-18659)
    assert among(range(first, last + 1), first, max(declared)) == declared - extra
    flexible_first, flexible_last = parsed_versions(schema["flexibleVersions"])
    assert {v for v in declared if v >= api.flexible_from} == among(declared, flexible_first, flexible_last)
    check_fields(schema["fields"], cls, declared, cls.__name__)


@pytest.mark.parametrize(("api", "cls"), MESSAGES, ids=[cls.__name__ for _, cls in MESSAGES])
def test_every_element_takes_a_byte(api, cls):
    """What keeps an array's count below the bytes that were received."""
    for version in api.versions:
        for kind in elements_of(cls):
            assert min_bytes(kind, version, flexible=version >= api.flexible_from) >= 1


def elements_of(cls):
    for field in fields_of(cls):
        kind = field.kind
        if isinstance(kind, Array):
            yield kind.element
            kind = kind.element
        if isinstance(kind, Nested):
            yield from elements_of(kind.message)
