"""A connection that is turned away unparsed never gets a status at which an `EventSource` would give up (L9)."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from api.http.early_refusal import encode_refusal, is_exempt
from api.http.protocol.node_headers import FORWARDED
from api.http.routing.overload import overloaded

STREAM = b"GET /v3/clusters/-/topics/t/records:stream HTTP/1.1\r\naccept: text/event-stream\r\n%b\r\n"


def test_an_event_source_gets_a_stream_that_keeps_its_position_or_nothing():
    request = STREAM % b"Origin: https://shop.test\r\nLast-Event-ID: 5,7\r\n"
    assert {encode_refusal(overloaded(), request[:length]) for length in range(len(request))} == {b""}
    head, _, body = encode_refusal(overloaded(), request).partition(b"\r\n\r\n")
    expected = {
        b"HTTP/1.1 200 OK",
        b"Access-Control-Allow-Origin: https://shop.test",
        b"Content-Length: %d" % len(body),
    }
    assert expected <= set(head.splitlines())
    assert {b"retry: 1000", b"id: 5,7"} <= set(body.splitlines())


@given(st.lists(st.sampled_from([b"\r", b"\n", b"a", b" ", b"\xff", b"evil:1"]), max_size=6).map(b"".join))
def test_a_clients_headers_add_no_line_to_the_response(value):
    response = encode_refusal(overloaded(), STREAM % b"Origin: %b\r\nLast-Event-ID: %b\r\n" % (value, value))
    assert response.startswith(b"HTTP/1.1 200")
    assert not any(line.startswith(b"evil") for line in response.splitlines())


@pytest.mark.parametrize("received", [b"GET / HTTP/1.1\r\n\r\n", b"POST /v3/clus"])
def test_any_other_request_gets_429(received):
    lines = encode_refusal(overloaded(), received).splitlines()
    assert {b"HTTP/1.1 429 Too Many Requests", b"Retry-After: 1"} <= set(lines)


def test_only_webhooks_and_urgent_or_forwarded_requests_are_never_late():
    assert is_exempt(b"POST /v3/clusters/-/share-groups/q/records:acknowledge HTTP/1.1\r\n")
    assert is_exempt(b"POST /v3/clusters/-/topics/t/webhook?key=a HTTP/1.1\r\n")
    assert is_exempt(f"GET / HTTP/1.1\r\n{FORWARDED}: 2\r\n".encode())
    assert not is_exempt(b"POST /v3/clusters/-/topics/webhook/records HTTP/1.1\r\n")
