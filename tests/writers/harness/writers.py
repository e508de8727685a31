"""Every way to write records. Each writer returns one `Outcome` for each record."""

import base64
import json
import logging
import re
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import msgspec

import kraft_log
from kraft_log.tasks import Queue
from tests.writers.harness.nodes import C
from tests.writers.harness.records import ANY_RECORD

SILENT = logging.getLogger("librdkafka")
SILENT.disabled = True


class Outcome(NamedTuple):
    verdict: str
    """`written`, `refused`, `retriable`, or `left out`, whose reason is in health."""
    message: str = ""


WRITTEN = Outcome("written")


class Writer(NamedTuple):
    write: Callable
    abilities: frozenset[str] = ANY_RECORD
    routes: tuple[str, ...] = ()
    """The names of the HTTP routes for which this writer is the row."""
    fails_together: bool = False
    """Whether a refused record may take others with it, as in an atomic batch or with an ordered producer."""
    packs_itself: bool = False
    """Whether the node does not compress these records: the client builds the batch, or they are scheduled."""
    wraps_value: bool = False
    """Whether the stored value is an envelope around the record's."""
    names_setting: bool = True
    """False for librdkafka, which hides the broker's message."""
    sends_megabytes: bool = False
    """Whether the writer gets records of many megabytes. Others share their code path with such a writer."""


def _encoded(data):
    return None if data is None else base64.b64encode(data).decode()


def document_of(record):
    """Return the record as the routes of v3 take it."""
    key, value = (None if part is None else {"type": "BINARY", "data": _encoded(part)} for part in record[2:4])
    headers = [{"name": name, "value": _encoded(content)} for name, content in record.headers]
    return {"key": key, "value": value, "headers": headers} | ({"timestamp": record.time_ms} if record.time_ms else {})


def _outcome(code, body):
    """Interpret a status, or an error code that begins with one, as docs/reference/http-errors.md does."""
    status = 503 if code == 50003 else int(str(code)[:3])
    if status < 300:
        return WRITTEN
    return Outcome("retriable" if status in (408, 429) or status > 500 else "refused", json.dumps(body))


def _one_by_one(write_one):
    return lambda nodes, topic, records: [write_one(nodes, topic, record) for record in records]


# ---- HTTP


def _single(nodes, topic, record):
    return _outcome(*nodes.post(f"{C}/topics/{topic}/records", document_of(record)))


def _octets(nodes, topic, record):
    path = f"{C}/topics/{topic}/partitions/0/records" + ("" if record.key is None else f"?key={record.key.decode()}")
    return _outcome(*nodes.post(path, record.value, {"Content-Type": "application/octet-stream"}))


def _webhook(nodes, topic, record):
    headers = {} if record.key is None else {"X-Key": record.key.decode()}
    return _outcome(*nodes.post(f"{C}/topics/{topic}/webhook?key_header=X-Key", record.value, headers))


def _stream(nodes, topic, records):
    chunks = iter([json.dumps(document_of(record)).encode() for record in records])
    status, text = nodes.send("POST", f"{C}/topics/{topic}/records", chunks, {"Content-Type": "application/json"})
    receipts = [json.loads(line) for line in text.splitlines()]
    if status != 200:
        return [_outcome(status, receipts)] * len(records)
    return [_outcome(receipt["error_code"], receipt) for receipt in receipts]


def _outcomes_of_offsets(status, body, records):
    if status != 200:
        return [_outcome(status, body)] * len(records)
    return [_outcome(offset["error_code"] or 200, offset) for offset in body["offsets"]]


def _ndjson(nodes, topic, records):
    body = b"\n".join(record.value for record in records)
    response = nodes.post(f"{C}/topics/{topic}/records", body, {"Content-Type": "application/x-ndjson"})
    return _outcomes_of_offsets(*response, records)


def _v2(path, nodes, topic, records):
    body = {"records": [{"key": _encoded(record.key), "value": _encoded(record.value)} for record in records]}
    response = nodes.post(f"/topics/{topic}{path}", body, {"Content-Type": "application/vnd.kafka.binary.v2+json"})
    return _outcomes_of_offsets(*response, records)


def _batch(nodes, topic, records, headers=()):
    entries = [{"id": record.tag, "partition_id": 0, **document_of(record)} for record in records]
    status, body = nodes.post(f"{C}/topics/{topic}/records:batch", {"entries": entries}, headers)
    if status != 207:
        return [_outcome(status, body)] * len(records)
    failures = {failure["id"]: _outcome(failure["error_code"], failure) for failure in body["failures"]}
    return [failures.get(record.tag, WRITTEN) for record in records]


def _idempotent(nodes, topic, records):
    producer_id = nodes.must("POST", f"{C}/producers", {})["producer_id"]
    return _batch(nodes, topic, records, {"Producer-Id": producer_id, "Producer-Epoch": 0, "Producer-Seq": 0})


def _bundle(nodes, topic, records):
    """A part has no message, so a part that fails must fail alone too, and that gives the outcomes."""
    rows = [
        {"key": each.key, "value": each.value, "timestamp": each.time_ms or None}
        | {"headers": [{"name": name, "value": content} for name, content in each.headers]}
        for each in records
    ]
    producer_id = nodes.must("POST", f"{C}/producers", {})["producer_id"]
    producer = {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": 0}
    part = {"partition_id": 0, "body": msgspec.msgpack.encode({"records": rows}), "producer": producer}
    bundle = msgspec.msgpack.encode({"parts": [part]})
    status, body = nodes.post(f"{C}/topics/{topic}/records:bundle", bundle, {"Content-Type": "application/msgpack"})
    if status != 200:
        return [_outcome(status, body)] * len(records)
    if body["results"][0]["outcome"] == "written":
        return [WRITTEN] * len(records)
    outcomes = _idempotent(nodes, topic, records)
    assert WRITTEN not in outcomes
    return outcomes


def _lines(nodes, topic, records):
    status, body = nodes.post(f"{C}/topics/{topic}/lines", b"\n".join(record.value for record in records))
    if status != 200:
        return [_outcome(status, body)] * len(records)
    assert body["stored"] + body["left_out"] == len(records)
    longest = sorted(records, key=lambda record: len(record.value))[body["stored"] :]
    return [Outcome("left out") if record in longest else WRITTEN for record in records]


def _atomic(nodes, topic, records):
    entries = [{"topic_name": topic, **document_of(record)} for record in records]
    return [_outcome(*nodes.post(f"{C}/records:batch", {"atomic": True, "entries": entries}))] * len(records)


def _schedule(nodes, topic, record):
    return _outcome(
        *nodes.post(f"{C}/topics/{topic}/schedules", {"id": record.tag, "delay_s": 0, **document_of(record)})
    )


def _schedules(nodes, topic, records):
    entries = [{"id": record.tag, "delay_s": 0, **document_of(record)} for record in records]
    return [_outcome(*nodes.post(f"{C}/topics/{topic}/schedules:batch", {"entries": entries}))] * len(records)


# ---- Kraft's clients


def _client(nodes):
    return kraft_log.Client(",".join(nodes.servers), timeout_s=30)


def _failure(error):
    return Outcome("refused" if isinstance(error, kraft_log.Refused) else "retriable", str(error))


def _send_many(nodes, topic, records):
    messages = [kraft_log.Message(each.value, each.key, dict(each.headers), None, each.time_ms) for each in records]
    with _client(nodes) as client:
        try:
            client.send_many(topic, messages)
        except kraft_log.KraftError as error:
            written_count = error.progress.written_count if error.progress else 0
            return [WRITTEN] * written_count + [_failure(error)] * (len(records) - written_count)
    return [WRITTEN] * len(records)


def _send(nodes, topic, record):
    with _client(nodes) as client:
        try:
            client.send(topic, record.value, key=record.key, headers=dict(record.headers), timestamp=record.time_ms)
        except kraft_log.KraftError as error:
            return _failure(error)
    return WRITTEN


def _enqueue(nodes, topic, record):
    def job(text: str) -> None: ...

    with _client(nodes) as client:
        task = Queue(topic, client=client).task(name="job")(job)
        try:
            (task if record.key is None else task.using(key=record.key.decode())).enqueue(record.value.decode())
        except kraft_log.KraftError as error:
            return _failure(error)
    return WRITTEN


def _celery(nodes, topic, record):
    from celery import Celery  # noqa: PLC0415 - slow to import

    application, _, queue = topic.partition(".")
    with Celery(broker=f"kraft://{nodes.servers[0]}/{application}", set_as_current=False) as app:
        try:
            app.send_task("job", [record.value.decode()], queue=queue, task_id=f"@{record.tag}@")
        except Exception as error:
            cause = error if isinstance(error, kraft_log.KraftError) else error.__cause__ or error.__context__
            if not isinstance(cause, kraft_log.KraftError):
                raise
            return _failure(cause)
    return WRITTEN


def _produce(nodes, topic, records):
    lines = "\n".join(json.dumps(document_of(record)) for record in records).encode()
    code, said = nodes.kraft("produce", topic, "--input", "ndjson", "--schema-ids", "keep", stdin=lines)
    if code == 0:
        return [WRITTEN] * len(records)
    written_count = int(found[1]) if (found := re.search(r"(\d+) records? acknowledged", said)) else 0
    failure = Outcome("retriable" if code == 5 else "refused", said)
    return [WRITTEN] * written_count + [failure] * (len(records) - written_count)


# ---- librdkafka


def _kafka(settings, nodes, topic, records):
    from confluent_kafka import KafkaError, KafkaException, Producer  # noqa: PLC0415 - only long tests need it

    usual = {"bootstrap.servers": nodes.brokers, "message.max.bytes": 30 << 20, "message.timeout.ms": 30_000}
    producer = Producer(usual | {"retry.backoff.ms": 10} | settings, logger=SILENT)
    is_transactional = "transactional.id" in settings
    outcomes = {}

    def on_delivery(tag, error, _):
        is_retriable = error is not None and (error.retriable() or error.code() == KafkaError._MSG_TIMED_OUT)
        outcomes[tag] = WRITTEN if error is None else Outcome("retriable" if is_retriable else "refused", str(error))

    try:
        if is_transactional:
            producer.init_transactions(60)
            producer.begin_transaction()
        producer.list_topics(topic, 60)
        for record in records:
            fields = {"timestamp": record.time_ms or 0, "headers": list(record.headers), "partition": 0}
            producer.produce(topic, record.value, record.key, **fields, on_delivery=partial(on_delivery, record.tag))
        producer.flush(60)
        if is_transactional:
            producer.commit_transaction(60)
    except KafkaException as error:
        if not is_transactional:
            raise
        if error.args[0].txn_requires_abort():
            producer.abort_transaction(60)
        return [Outcome("refused", str(error))] * len(records)
    return [outcomes[record.tag] for record in records]


def _kafka_writer(settings, **more):
    return Writer(partial(_kafka, settings), fails_together=True, packs_itself=True, names_setting=False, **more)


_TEXT_AND_KEY = frozenset({"key"})
_NO_HEADERS = frozenset({"key", "no-value", "bytes"})
_NO_TIME = ANY_RECORD - {"time"}
WRITERS = {
    "single": Writer(_one_by_one(_single), routes=("produceRecord",)),
    "octets": Writer(_one_by_one(_octets), _TEXT_AND_KEY, ("produceRecordToPartition",)),
    "stream": Writer(_stream),
    "ndjson": Writer(_ndjson, frozenset()),
    "batch": Writer(_batch, routes=("produceRecordsBatch",), sends_megabytes=True),
    "idempotent": Writer(_idempotent, fails_together=True, sends_megabytes=True),
    "bundle": Writer(_bundle, routes=("produceKraftBundle",), fails_together=True),
    "v2": Writer(partial(_v2, ""), _NO_HEADERS, ("produceRecordsV2",)),
    "v2-partition": Writer(partial(_v2, "/partitions/0"), _NO_HEADERS, ("produceRecordsToPartitionV2",)),
    "webhook": Writer(_one_by_one(_webhook), _TEXT_AND_KEY, ("produceKraftWebhook",)),
    "lines": Writer(_lines, frozenset({"bytes"}), ("produceKraftLines",), sends_megabytes=True),
    "atomic": Writer(_atomic, routes=("produceRecordsAtomically",), fails_together=True, sends_megabytes=True),
    "schedule": Writer(_one_by_one(_schedule), _NO_TIME, ("createKraftSchedule",), packs_itself=True),
    "schedules": Writer(_schedules, _NO_TIME, ("createKraftSchedules",), fails_together=True, packs_itself=True),
    "send": Writer(_one_by_one(_send)),
    "send_many": Writer(_send_many, fails_together=True, sends_megabytes=True),
    "enqueue": Writer(_one_by_one(_enqueue), _TEXT_AND_KEY, wraps_value=True),
    "celery": Writer(_one_by_one(_celery), _TEXT_AND_KEY, wraps_value=True),
    "produce": Writer(_produce, fails_together=True, packs_itself=True, sends_megabytes=True),
    "kafka": _kafka_writer({}),
    "kafka-zstd": _kafka_writer({"compression.type": "zstd", "enable.idempotence": True}, sends_megabytes=True),
    "kafka-transaction": _kafka_writer({"transactional.id": "writer"}),
}
_NO_RECORD = "it needs the permission `write`, but writes no record"
ROUTES_WITHOUT_WRITER = {
    "copyKraftBatches": "restores and mirrors use it, which `test_copies.py` runs",
    "restoreKraftSchedules": "it checks no record, and the delivery is that of `test_changed_settings.py`",
    "registerSchema": "it writes only to the registry's internal topic",
    "cancelKraftSchedule": _NO_RECORD,
    "checkKraftLines": _NO_RECORD,
    "checkKraftWebhook": _NO_RECORD,
    "createProducer": _NO_RECORD,
    "declareKraftShareGroup": _NO_RECORD,
    "encodeKraftRecords": _NO_RECORD,
    "keepKraftTopicJobs": _NO_RECORD,
    "updateKafkaGroupConfig": _NO_RECORD,
    "updateKafkaGroupConfigBatch": _NO_RECORD,
    "updateKraftNamedGroupConfigs": _NO_RECORD,
}
