"""A folder and S3 behave alike, and each failure names its cause and no key."""

import asyncio
import errno
import os
import socket
import sys

import pytest

from archive.folder_store import FolderStore
from archive.opening import open_store
from archive.store import DamagedFileError, LockedError, MissingFileError, RetryLimits, StoreError
from archive.store_url import FolderUrl, S3Url, parse_store_url
from tests.archive.stores import KEYS


async def keys(store, prefix=""):
    return sorted([key async for key in store.list(prefix)])


async def test_files_are_written_read_by_ranges_listed_and_deleted(store):
    assert await keys(store) == []
    await store.put("topics/a/0/one", b"replaced")
    await store.put("topics/a/0/one", memoryview(b"0123456789"))
    await store.put("topics/ab/0/two", bytearray(b"x"))
    assert await store.read("topics/a/0/one") == b"0123456789"
    assert await store.read("topics/a/0/one", 2, 5) == b"234"
    assert await store.read("topics/a/0/one", 7) == b"789"
    assert await keys(store, "topics/a/") == ["topics/a/0/one"]
    assert await store.sizes("topics/") == {"topics/a/0/one": 10, "topics/ab/0/two": 1}
    await store.put("topics/file", b"")
    assert [sorted(await store.folders(one)) for one in ("topics/", "topics/a/", "none/")] == [["a", "ab"], ["0"], []]
    await store.delete(["topics/a/0/one", "topics/a/0/never", "topics/file"])
    assert await keys(store) == ["topics/ab/0/two"]
    with pytest.raises(MissingFileError, match="topics/a/0/one is missing"):
        await store.read("topics/a/0/one")


@pytest.mark.parametrize(("start", "end"), [(2, 11), (10, 12), (50, 60)])
async def test_a_range_beyond_the_end_is_damage_not_a_short_answer(store, start, end):
    await store.put("file", b"0123456789")
    with pytest.raises(DamagedFileError, match=f"ends before byte {end}"):
        await store.read("file", start, end)


async def test_one_of_several_writers_creates_a_file_and_its_repetition_succeeds(store):
    won = await asyncio.gather(*(store.create("checkpoints/1", bytes([number])) for number in range(3)))
    assert sum(won) == 1
    assert await store.create("checkpoints/1", bytes([won.index(True)]))
    assert await store.read("checkpoints/1") == bytes([won.index(True)])
    assert await keys(store) == ["checkpoints/1"]


@pytest.mark.parametrize("has_links", [True, False])
async def test_only_its_owner_reads_a_created_file(tmp_path, monkeypatch, has_links):
    def refuse(*paths):
        raise OSError(errno.EPERM, "no hard links")

    if not has_links:
        monkeypatch.setattr(os, "link", refuse)
    store = FolderStore(str(tmp_path))
    assert [await store.create("checkpoints/1", data) for data in (b"verifiers", b"others")] == [True, False]
    assert (tmp_path / "checkpoints/1").stat().st_mode & 0o777 == 0o600


async def test_a_working_store_passes_its_check_and_needs_no_preparation(store):
    await store.make_folder()
    assert await store.is_missing() is False
    assert await store.honours_conditions("state/") is True


async def test_a_folder_is_missing_until_it_is_made(tmp_path):
    store = FolderStore(str(tmp_path / "new"))
    assert await store.is_missing() is True
    await store.make_folder()
    assert await store.is_missing() is False


def test_a_folders_lock_has_one_holder_until_its_block_ends(tmp_path):
    first = FolderStore(str(tmp_path / "new"))
    second = FolderStore(str(tmp_path / "new"))
    with first.lock("state/a/lock", label="a"):
        with pytest.raises(LockedError, match="a is locked"), second.lock("state/a/lock", label="a"):
            pass
        with second.lock("state/b/lock", label="b"):
            pass
    with second.lock("state/a/lock", label="a"):
        pass


def test_a_lock_that_cannot_be_written_names_what_it_protects(tmp_path):
    (tmp_path / "state").touch()
    store = FolderStore(str(tmp_path))
    with pytest.raises(StoreError, match="cannot write to a: Not a directory"), store.lock("state/a/lock", label="a"):
        pass


def test_a_lock_leaves_the_errors_of_its_block_as_they_are(store):
    with pytest.raises(BlockingIOError), store.lock("lock", label="a"):
        raise BlockingIOError


def test_the_url_of_a_key_keeps_a_buckets_options_and_a_folders_question_mark():
    bucket = open_store(parse_store_url("s3://bucket/a?region=eu-1"), KEYS)
    assert bucket.url_of("orders") == "s3://bucket/a/orders?region=eu-1"
    assert FolderStore("/lake?").url_of("orders") == "/lake?/orders"


async def test_a_vanished_folder_is_an_error_and_is_not_made_again(tmp_path):
    store = FolderStore(str(tmp_path / "gone"))
    for call in (store.put("a/b", b"x"), store.create("a", b"x"), store.read("a"), keys(store), store.delete(["a"])):
        with pytest.raises(StoreError, match="does not exist") as raised:
            await call
        assert not isinstance(raised.value, MissingFileError)
    assert list(tmp_path.iterdir()) == []


async def test_a_full_disk_leaves_no_part_of_a_file(tmp_path, monkeypatch):
    def refuse(handle):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(os, "fsync", refuse)
    store = FolderStore(str(tmp_path))
    with pytest.raises(StoreError, match=r"cannot write a/b .* No space left"):
        await store.put("a/b", b"x")
    assert await keys(store) == []


@pytest.mark.ci
@pytest.mark.parametrize("variable", KEYS)
async def test_wrong_keys_are_named_but_not_shown(seaweed, variable):
    wrong = KEYS | {variable: "a-wrong-key"}
    store = open_store(parse_store_url(seaweed.new_bucket()), wrong)
    for call in (store.put("a", b"x"), store.read("a"), keys(store)):
        with pytest.raises(StoreError, match="refuses the keys") as raised:
            await call
        assert not any(key in str(raised.value) for key in wrong.values())


@pytest.mark.ci
async def test_a_missing_bucket_is_no_empty_store(seaweed):
    store = open_store(parse_store_url(seaweed.url("never-made")), KEYS)
    for call in (keys(store), store.read("a")):
        with pytest.raises(StoreError, match="the bucket does not exist"):
            await call


async def test_a_server_that_is_down_is_named():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        store = open_store(parse_store_url(f"s3://bucket?endpoint=http://127.0.0.1:{closed.getsockname()[1]}"), KEYS)
        with pytest.raises(StoreError, match=r"cannot be reached \(Connection refused"):
            await store.read("a")


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("scheme", "status", "body", "cause"),
    [
        ("http", 507, "<Error><Code>Full</Code><Message>no space</Message></Error>", "responds with Full: no space$"),
        ("http", 403, f"<Code>Denied</Code><Message>{' '.join(KEYS.values())}</Message>", r"\[hidden\] \[hidden\]$"),
        ("http", 502, "<html>", "responds with 502 Bad Gateway$"),
        ("http", 301, "", "another region"),
        ("http", 200, "<html>", "does not respond as S3 does"),
        ("https", 200, "", "does not speak HTTPS"),
    ],
)
async def test_a_refusal_is_one_line_with_its_cause_and_without_a_key(scheme, status, body, cause):
    async def answer(reader, writer):
        await (reader.readuntil(b"the file") if scheme == "http" else reader.read(5000))
        writer.write(f"HTTP/1.1 {status} X\r\nContent-Length: {len(body)}\r\nConnection: close\r\n\r\n{body}".encode())
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        url = f"s3://bucket?endpoint={scheme}://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        with pytest.raises(StoreError, match=cause):
            await open_store(parse_store_url(url), KEYS, retry_limits=RetryLimits(0)).put("a", b"the file")


@pytest.mark.parametrize("environment", [{}, {"AWS_ACCESS_KEY_ID": "only"}, dict.fromkeys(KEYS, " ")])
def test_without_keys_the_library_is_not_even_loaded(environment, monkeypatch):
    monkeypatch.setitem(sys.modules, "obstore", None)
    url = parse_store_url("s3://bucket?endpoint=http://127.0.0.1:1")
    with pytest.raises(StoreError, match="no keys"):
        open_store(url, environment)
    with pytest.raises(StoreError, match="pip install obstore"):
        open_store(url, KEYS)


def test_urls():
    assert parse_store_url("backups/a b") == FolderUrl("backups/a b")
    assert parse_store_url("file:///var/a%20b") == FolderUrl("/var/a b")
    assert parse_store_url("s3://bucket/") == S3Url("bucket", "", None, None, uses_instance_credentials=False)
    assert parse_store_url("s3://bucket/a/b/?endpoint=https://s3.example/&region=eu-1&credentials=instance") == S3Url(
        "bucket", "a/b", "https://s3.example", "eu-1", uses_instance_credentials=True
    )


@pytest.mark.parametrize(
    "text",
    [
        *("", "gs://bucket", "s3:/bucket", "s3://", "s3://bucket/a/../b", "file://host/a", "s3://bucket?region="),
        *("s3://id:SECRET@bucket", "s3://id:SECRET/x@bucket", "s3://bucket?secret=SECRET", "s3://bucket?SECRET"),
        *("s3://bucket?endpoint=http://id:SECRET@host", "s3://bucket?endpoint=host", "s3://bucket?credentials=SECRET"),
    ],
)
def test_a_wrong_url_is_refused_without_repeating_a_key(text):
    with pytest.raises(ValueError) as raised:
        parse_store_url(text)
    assert "SECRET" not in str(raised.value).replace("AWS_SECRET", "")


@pytest.mark.parametrize("endpoint", ["", "&endpoint=http://[::1]:9000/s3"])
@pytest.mark.parametrize("region", ["", "&region=eu-west-1"])
@pytest.mark.parametrize("credentials", ["", "&credentials=instance"])
def test_a_url_is_shown_whole(endpoint, region, credentials):
    url = parse_store_url(f"s3://bucket/it's 100%25?{credentials}{region}{endpoint}")
    assert parse_store_url(str(url)) == url


async def test_a_moved_file_has_only_its_new_key(store):
    await store.put("a/staged/one", b"content")
    await store.move("a/staged/one", "a/one")
    assert (await keys(store), await store.read("a/one")) == (["a/one"], b"content")
    with pytest.raises(MissingFileError, match="a/staged/one is missing"):
        await store.move("a/staged/one", "a/two")
