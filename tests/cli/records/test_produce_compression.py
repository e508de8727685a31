"""A topic's `compression.type` is followed by `kraft produce`, and whoever sets it learns what it does not do."""

import json
from functools import partial

import pytest

from kraft_log.core.protocol.calls import Answer
from kraft_log.core.requests.requester import Requester
from wire.record_batch import iterate_batches


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("setting", "options", "may_read", "codec"),
    [("zstd", (), True, 4), ("zstd", ("-z", "none"), True, 0), ("zstd", (), False, 0), ("uncompressed", (), True, 0)],
)
def test_produce_defaults_to_the_codec_of_its_topic(
    kraft, kraft_cluster, kraft_topic, monkeypatch, setting, options, may_read, codec
):
    run, send, codecs = partial(kraft, "-b", kraft_cluster.http_servers), Requester._send, set()
    for words in (("config", kraft_topic), ("create", f"{kraft_topic}-2", "--validate-only")):
        ended = run("topic", *words, "-c", f"compression.type={setting}")
        assert (ended.code, "do not compress the batches of Kafka producers" in ended.err) == (0, setting == "zstd")

    async def watch(requester, attempt):
        if attempt.call.content_type.endswith("recordbatch"):
            codecs.update(batch.compression for batch in iterate_batches(attempt.call.body))
        elif "/configs/" in str(attempt.call) and not may_read:
            return Answer(403, {}, json.dumps({"error_code": 40301, "message": "denied"}).encode())
        return await send(requester, attempt)

    monkeypatch.setattr(Requester, "_send", watch)
    assert run("produce", kraft_topic, *options, "tea " * 100).code == 0
    assert (codecs, run("consume", kraft_topic, "--from-beginning").out) == ({codec}, "tea " * 100 + "\n")
