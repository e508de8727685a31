"""A store in S3 uses the server that its URL names, and bears the answers that real servers give."""

import asyncio
import os
import subprocess
import sys

import pytest
from aiohttp import web

from archive import s3_settings, s3_store
from archive.opening import open_store
from archive.s3_settings import choose_settings
from archive.store import DeniedError, RetryLimits, StoreError
from archive.store_url import parse_store_url
from tests.archive.bucket_server import VARIABLES, bucket, refusal, running_bucket
from tests.archive.stores import KEYS

__all__ = ["bucket"]
CHECKSUM = "x-amz-checksum-sha256"


def store_at(url, limit_s=30, **more):
    return open_store(parse_store_url(url), retry_limits=RetryLimits(limit_s, **more))


# ---- the URL and the variables


@pytest.mark.sampled(1)
@pytest.mark.parametrize("variable", ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"])
async def test_the_url_wins_and_a_variable_counts_where_it_is_silent(bucket, monkeypatch, variable):
    async with running_bucket() as other:
        monkeypatch.setenv(variable, other.endpoint)
        monkeypatch.setenv("AWS_REGION", "eu-west-1\r")
        monkeypatch.setenv("AWS_BUCKET", "another")
        monkeypatch.setenv("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true")
        await store_at(f"{bucket.url}&region=eu-north-1").put("named", b"x")
        silent = store_at("s3://bucket/all")
        assert silent.url == f"{other.url}&region=eu-west-1"
        await silent.put("silent", b"x")
    assert (bucket.files, other.files) == ({"all/named": b"x"}, {"all/silent": b"x"})
    assert "/eu-north-1/" in bucket.requests[0].headers["Authorization"]
    assert "/eu-west-1/" in other.requests[0].headers["Authorization"]


async def test_empty_variables_count_as_unset(bucket, monkeypatch):
    for variable in {*VARIABLES, "AWS_ALLOW_HTTP", "AWS_TIMEOUT", "AWS_PROXY_URL"} - KEYS.keys():
        monkeypatch.setenv(variable, "")
    assert await store_at(bucket.url).create("file", b"x")
    headers = bucket.requests[0].headers
    assert "/us-east-1/" in headers["Authorization"]
    assert "x-amz-security-token" not in headers


def test_the_library_knows_every_option_and_gets_it_without_a_line_end():
    values = dict.fromkeys(VARIABLES, "false\r") | {
        "AWS_CHECKSUM_ALGORITHM": "CRC64NVME",
        "AWS_CONDITIONAL_PUT": "etag",
        "AWS_COPY_IF_NOT_EXISTS": "multipart",
        "AWS_SERVER_SIDE_ENCRYPTION": "aws:kms",
    }
    url = parse_store_url("s3://bucket?endpoint=http://127.0.0.1:1")
    config = open_store(url, values | KEYS)._reader.config
    assert len(config) == len(s3_settings._VARIABLES) + 1  # and the bucket
    assert not any("\r" in value for value in config.values())


def test_the_role_of_the_machine_wins_over_keys_if_the_url_names_it():
    url = parse_store_url("s3://bucket?endpoint=http://127.0.0.1:1&credentials=instance")
    options = choose_settings(url, KEYS | {"AWS_TOKEN": "made-up", "AWS_ROLE_ARN": "a-role"}).options
    assert options["role_arn"] == "a-role"
    assert not options.keys() & {"access_key_id", "secret_access_key", "session_token"}


@pytest.mark.parametrize("variable", ["AWS_ENDPOINT_URL_S3", "AWS_DEFAULT_REGION", "AWS_TOKEN", "AWS_SSE_KMS_KEY_ID"])
def test_a_variable_that_cannot_be_right_is_named_but_not_shown(variable):
    environment = KEYS | {"AWS_ENDPOINT_URL": "http://127.0.0.1:1", variable: "hid\nden"}
    with pytest.raises(StoreError, match=f"^{variable} can't be used") as raised:
        choose_settings(parse_store_url("s3://bucket"), environment)
    assert "hid" not in str(raised.value)


# ---- answers


async def hang_up(request):
    request.transport.close()


async def never_answer(request):
    await request.read()
    await asyncio.Event().wait()


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    "answer",
    [
        *((503, "SlowDown"), (400, "RequestTimeout"), (409, "ConditionalRequestConflict"), (500, "InternalError")),
        (429, "TooManyRequests"),
    ],
)
async def test_every_request_is_repeated_while_the_server_asks_for_that(bucket, answer):
    bucket.rule = lambda _: refusal(*answer) if len(bucket.requests) % 6 else None
    store = store_at(bucket.url)
    await store.put("one", b"1")
    assert await store.create("two", b"22")
    assert await store.read("two") == b"22"
    assert await store.sizes("") == {"one": 1, "two": 2}
    await store.delete(["one"])
    assert (bucket.files, len(bucket.requests)) == ({"all/two": b"22"}, 30)


async def test_a_creation_whose_answer_is_lost_has_succeeded(bucket):
    store = store_at(bucket.url)
    bucket.answers = [hang_up]
    assert [await store.create("file", data) for data in (b"first", b"second")] == [True, False]


@pytest.mark.ci
async def test_a_listing_goes_on_after_a_failure_and_has_each_key_once(bucket):
    keys = [f"topics/{number:04}" for number in range(2500)]
    bucket.files = {f"all/{key}": b"" for key in keys}
    bucket.answers = [None, refusal(503, "SlowDown"), None, hang_up]
    assert [key async for key in store_at(bucket.url).list("topics/")] == keys


async def test_an_exhausted_retry_limit_is_reported_once_and_reset_by_a_success(bucket, monkeypatch):
    monkeypatch.setattr(s3_store, "REPORTED_AFTER_S", 0)
    monkeypatch.setattr(s3_store, "UNREACHABLE_S", 0)
    delays = []
    store = store_at(bucket.url, 0.3, on_delay=delays.append)
    bucket.rule = lambda _: refusal(503, "SlowDown")
    with pytest.raises(StoreError, match="responds with SlowDown"):
        await store.put("file", b"x")
    assert len(delays) == 1
    bucket.requests.clear()
    with pytest.raises(StoreError, match="responds with SlowDown"):
        await store.put("file", b"x")
    assert len(bucket.requests) == 1
    bucket.answers = [None, refusal(503, "SlowDown"), None]
    await store.put("file", b"x")
    await store.put("file", b"x")


async def test_a_bucket_with_object_lock_gets_checksums_also_after_another_refusal(bucket):
    bucket.rule = lambda request: None if CHECKSUM in request.headers else refusal(400, "InvalidRequest")
    bucket.answers = [refusal(400, "EntityTooLarge")]
    store = store_at(bucket.url)
    with pytest.raises(StoreError, match="EntityTooLarge"):
        await store.put("file", b"x")
    assert await store.create("file", b"x")


@pytest.mark.sampled(1)
@pytest.mark.parametrize("answer", [(400, "InvalidArgument"), (501, "NotImplemented"), (403, "SignatureDoesNotMatch")])
async def test_a_server_that_refuses_checksums_gets_no_more(bucket, answer):
    bucket.rule = lambda request: refusal(*answer) if CHECKSUM in request.headers else None
    store = store_at(bucket.url)
    assert await store.create("one", b"x")
    await store.put("two", b"x")
    assert [CHECKSUM in request.headers for request in bucket.requests] == [True, False, False]


async def test_a_missing_right_is_named_at_once(bucket):
    store = store_at(bucket.url)
    denial = "<Error><Key>all/file</Key><Code>AccessDenied</Code><Message>Access Denied</Message></Error>"
    bucket.answers = [web.Response(text=f"<DeleteResult>{denial}</DeleteResult>")]
    bucket.rule = lambda _: refusal(403, "AccessDenied")
    for call in (store.delete(["file"]), store.delete(["file"]), store.put("file", b"x"), store.read("file")):
        with pytest.raises(DeniedError, match=r"denies it \(AccessDenied\)"):
            await call
    assert len(bucket.requests) == 4


@pytest.mark.ci
async def test_r4_a_panic_of_the_library_is_a_failure_of_the_store(bucket):
    # The library panics when the answer to a deletion names a key that it has not sent.
    unsent = "<Error><Key>other</Key><Code>Odd</Code><Message>odd</Message></Error>"
    bucket.answers = [web.Response(text=f"<DeleteResult>{unsent}</DeleteResult>")]
    store = store_at(bucket.url)
    with pytest.raises(StoreError, match="the library obstore has failed"):
        await store.delete(["file"])
    await store.put("file", b"x")


# ---- slow lines


async def test_transfers_that_are_slow_but_steady_succeed(bucket, monkeypatch):
    async def take_slowly(request):
        while await request.content.read(20_000):  # noqa: ASYNC110 - the pause is the slow line
            await asyncio.sleep(0.05)

    async def give_slowly(request):
        answer = web.StreamResponse(headers={"Content-Length": "20"})
        await answer.prepare(request)
        for _ in range(20):
            await asyncio.sleep(0.05)
            await answer.write(b"x")
        return answer

    monkeypatch.setattr(s3_store, "STALL_S", 0.6)
    bucket.rule = lambda request: take_slowly if request.method == "PUT" else give_slowly
    store = store_at(bucket.url)
    assert await asyncio.gather(store.put("up", bytes(400_000)), store.read("down")) == [None, b"x" * 20]
    assert len(bucket.requests) == 2


async def test_a_request_that_stalls_is_repeated(bucket, monkeypatch):
    monkeypatch.setattr(s3_store, "STALL_S", 0.2)
    store = store_at(bucket.url)
    await store.put("measured", bytes(s3_store.MEASURED_BYTES_MIN))
    bucket.answers = [never_answer, None, never_answer]
    async with asyncio.timeout(20):  # an unknown line would get more than a minute for these bytes
        await store.put("file", bytes(2 << 20))
    assert await store.read("file") == bytes(2 << 20)


# ---- the end of a process


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("ending", "code"), [("sys.exit(4)", 4), ("1 / 0", 1)])
def test_a_process_that_has_used_the_library_ends_without_finalizing(ending, code):
    program = f"""
import atexit, sys, obstore
from kraft_bundle.launcher import run_and_exit
atexit.register(print, "finalized")
print("done", end="")
run_and_exit(lambda: {ending})
"""
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
    ended = subprocess.run(
        [sys.executable, "-c", program], env=environment, capture_output=True, text=True, check=False
    )
    assert (ended.returncode, ended.stdout, "ZeroDivisionError" in ended.stderr) == (code, "done", code == 1)
