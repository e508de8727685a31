"""A refused webhook is named in the log, in a metric and in every node's health, and a flood fills none of them."""

import hashlib
import hmac
import time
from datetime import UTC, datetime

import msgspec
import pytest
from standardwebhooks import Webhook
from structlog.testing import capture_logs

from api.http.settings import HttpSettings
from broker.health.cluster_health import refused_webhook_notices
from broker.refusals.tallies import KINDS_MAX, LOG_GAP_MS, MISSING_TOPICS_MAX, NOTICE_MS, OTHER_TOPICS
from broker.refusals.webhooks import WebhookRefusals
from kraft_log.records import Header, Record
from metadata.broker_reports import WEBHOOKS_NAMED_MAX, BrokerReport, ClusterTroubles
from tests.clusters import RealCluster
from tests.manual.blocks import PROJECT, blocks_of
from tests.waiting import until

TOPICS = "/v3/clusters/-/topics"


@pytest.mark.ci
async def test_every_node_names_the_topic_and_the_reason_and_stays_well(tmp_path):
    async with RealCluster(tmp_path, 3, http=HttpSettings()) as cluster:

        async def ask(node_id, method, path, body=None):
            async with cluster.client.request(method, cluster.url(path, node=node_id), data=body) as answer:
                return answer.status, await answer.text()

        await cluster.create("pushes", max_message_bytes="1000")
        with capture_logs() as logged:
            for node_id in (1, 1, 2):
                assert (await ask(node_id, "POST", f"{TOPICS}/pushes/webhook", bytes(2_000)))[0] == 413
            assert (await ask(1, "PUT", f"{TOPICS}/pushes/webhook", b"{}"))[0] == 405
            assert (await ask(1, "POST", f"{TOPICS}/pushs/webhook", b"{}"))[0] == 404
        assert [(one["topic"], one["status"]) for one in logged if one["event"] == "webhook refused"] == [
            ("pushes", 413),
            ("pushes", 413),
            ("pushes", 405),
            ("pushs", 404),
        ]
        assert 'kraft_webhooks_refused_total{topic="pushes",status="413"} 2' in (await ask(1, "GET", "/metrics"))[1]
        third = cluster.running_nodes[2]
        await until(lambda: sum(one.count for one in third.reporter.view().troubles.refused_webhooks or ()) == 5)
        health = (await ask(3, "GET", "/v3/clusters/-/health"))[1]
        assert "topic pushes has refused 3 webhooks with status 413" in health
        assert "max.message.bytes" in health
        assert '"reasons":[]' in health


def test_a_flood_is_counted_whole_but_takes_bounded_memory_and_few_lines():
    refusals = WebhookRefusals()
    with capture_logs() as logged:
        for number in range(5_000):
            refusals.add(f"made-up-{number}", 404, "missing", exists=False, now_ms=number)
            refusals.add("pushes", 413, "too large", exists=True, now_ms=number)
        assert len(logged) == len(refusals.totals()) == MISSING_TOPICS_MAX + 2
        refusals.add("pushes", 413, "too large", exists=True, now_ms=LOG_GAP_MS)
    assert logged[-1]["count"] == refusals.totals()["pushes", 413] == 5_001
    assert refusals.totals()[OTHER_TOPICS, 404] == 5_000 - MISSING_TOPICS_MAX
    report = refusals.report(LOG_GAP_MS)
    assert (len(report), report[0].topic_name) == (WEBHOOKS_NAMED_MAX, "pushes")
    assert refusals.report(LOG_GAP_MS + NOTICE_MS) == ()
    for number in range(5_000):
        refusals.add(f"topic-{number}", 401, "log in", exists=True, now_ms=0)
    assert len(refusals.totals()) == KINDS_MAX + 1


def test_made_up_topics_do_not_push_a_lost_event_out_of_health():
    first, second = WebhookRefusals(), WebhookRefusals()
    first.add("pushes", 413, "too large", exists=True, now_ms=0)
    for number in range(1, 100):
        for refusals in (first, second):
            refusals.add(f"made-up-{number % 10}", 404, "missing", exists=False, now_ms=number)
    troubles = ClusterTroubles(refused_webhooks=first.report(100) + second.report(100))
    assert "topic pushes has refused 1 webhook" in refused_webhook_notices(troubles, {"pushes"})[0].text


def test_a_reason_that_quotes_any_bytes_fits_into_a_heartbeat():
    refusals = WebhookRefusals()
    refusals.add("pushes", 403, "a web page at \udcff" + "x" * 5_000, exists=True, now_ms=0)
    report = BrokerReport(refused_webhooks=refusals.report(0))
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(report), type=BrokerReport) == report


def test_a_failed_login_is_only_counted():
    refusals = WebhookRefusals()
    with capture_logs() as logged:
        refusals.add("pushes", 401, "log in", exists=True, now_ms=0)
    assert (logged, refusals.report(0), refusals.totals()) == ([], (), {("pushes", 401): 1})


def function_of_the_guide(file, name):
    (block,) = (one for one in blocks_of(PROJECT / "docs/guides/webhooks.md") if one.detail == file)
    defined = {}
    exec(block.text, defined)
    return defined[name]


def stripe_headers(body, signed_s):
    signature = hmac.new(b"whsec_c2VjcmV0", b"%d.%b" % (signed_s, body), hashlib.sha256).hexdigest()
    return {"stripe-signature": f"t={signed_s},v1={signature}"}


def standard_headers(body, signed_s):
    signature = Webhook("whsec_c2VjcmV0").sign("msg_1", datetime.fromtimestamp(signed_s, UTC), body.decode())
    return {"webhook-id": "msg_1", "webhook-timestamp": str(signed_s), "webhook-signature": f"v1,b2xk {signature}"}


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("file", "name", "sign"),
    [("verify_stripe.py", "stripe_event", stripe_headers), ("verify_standard.py", "is_genuine", standard_headers)],
)
def test_the_guide_verifies_an_old_record_and_refuses_a_forged_or_replayed_one(file, name, sign):
    verify, body = function_of_the_guide(file, name), '{"id":"evt_1","object":"event","to":"Müller"}'.encode()
    received_s = int(time.time()) - 86_400

    def is_accepted(value, headers):
        stored = tuple(Header(name, text.encode("latin-1")) for name, text in headers.items())
        return bool(verify(Record(timestamp=1000 * received_s, value=value, all_headers=stored), "whsec_c2VjcmV0"))

    genuine = sign(body, received_s)
    assert is_accepted(body, genuine)
    assert not is_accepted(body, sign(body, received_s - 3600))
    assert not any(is_accepted(forged, genuine) for forged in (body + b" ", b"\xff", None))
    assert not any(
        is_accepted(body, forged) for forged in ({}, {name: text + "\xff" for name, text in genuine.items()})
    )
