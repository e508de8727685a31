"""C6: eight bytes that only begin like a schema id are decoded by no reader."""

import base64

import pytest

from tests.cli.parquet.harness.stored_records import framed, write
from tests.schemas.examples import record

pytestmark = pytest.mark.long
NUMBER = 100_000
"""Avro needs three bytes for it, so with a prefix it is as long as a number of Java."""
AVRO = {"n": NUMBER}


def register(site, subject):
    """Register a schema that no other subject has. Return eight bytes that fit it, and the schema."""
    schema = record(("n", "long")) | {"name": subject.replace("-", "_")}
    content = framed(site.register(subject, schema), schema, AVRO)
    assert len(content) == 8
    return content, schema


def readings(site, topic, part):
    """Return for each reader whether it has decoded the key or value of the topic's last record."""
    fetched = site.client.api.fetch_records(topic, 0, offset="0", format="schema")["records"][-1]
    row = site.table(topic).to_pylist()[-1]
    search = site.kraft("consume", topic, "--from-beginning", "--contains", NUMBER)
    return {
        "route": fetched[part]["data"] == AVRO,
        "decode": site.records(topic, "--decode", "--json-values")[-1][part] in (AVRO, '{"n":100000}'),
        "parquet": row[f"_raw_{part}"] is None,
        "filter": bool(search.out),
    }


@pytest.mark.parametrize(
    ("part", "subject", "is_decoded"),
    [
        pytest.param("key", "{}-value", False, marks=pytest.mark.ci),
        ("key", "{}other-key", False),
        ("key", "{}-shop.Order", False),
        ("key", "{}-key", True),
        ("value", "{}-key", False),
        ("value", "{}-value", True),
        ("value", "{}other-value", True),
    ],
)
def test_c6_all_readers_agree_on_eight_bytes(site, part, subject, is_decoded):
    topic = site.topic()
    content, schema = register(site, subject.format(topic))
    longer = framed(int.from_bytes(content[1:5]), schema, {"n": 2**40})
    write(site, topic, {"value": "v", part: longer}, {"value": "v", part: content})
    found = readings(site, topic, part)
    assert found == dict.fromkeys(found, is_decoded)


def test_key_is_decoded_as_soon_as_its_subject_has_the_schema(site):
    topic = site.topic()
    content, schema = register(site, f"{topic}other-key")
    write(site, topic, {"key": content, "value": "v"})
    assert f"{topic}-key lacks schema" in site.kraft("consume", topic, "--from-beginning", "--decode").err
    site.register(f"{topic}-key", schema)
    assert all(readings(site, topic, "key").values())


def test_key_of_eight_bytes_is_decoded_if_a_header_names_its_schema(site):
    topic = site.topic()
    content, _ = register(site, f"{topic}-value")
    named = [{"name": "__key_schema_id", "value": content[:5]}]
    write(site, topic, {"key": content[5:], "value": "v", "headers": named})
    assert all(readings(site, topic, "key").values())


def test_job_gets_the_verdict_of_its_own_topic(site):
    topics = site.topic(), site.topic()
    content, _ = register(site, f"{topics[0]}-key")
    keys = []
    for topic in topics:
        write(site, topic, {"key": content, "value": "v"})
        request = {"topics": [topic], "timeout": 10_000}
        keys.append(site.client.api.acquire_share_group_records(topic, request, format="schema")["records"][0]["key"])
    assert keys[0]["data"] == AVRO
    assert base64.b64decode(keys[1]["data"]) == content


def test_c6_numbers_keep_their_bytes_in_a_copy_and_cause_no_notice(site):
    topic, copy = site.topic(), site.topic()
    content, _ = register(site, f"{topic}-value")
    keys = [number.to_bytes(8) for number in (5, int.from_bytes(content), 1_769_860_800_000)]
    write(site, topic, *({"key": key, "value": content} for key in keys))
    site.load(copy, site.export(topic).out, "--schema", f"{topic}-value")
    assert site.records(copy) == site.records(topic)
    assert "ecoded" not in site.kraft("consume", topic, "--from-beginning", "--decode", "--key", "k").err
