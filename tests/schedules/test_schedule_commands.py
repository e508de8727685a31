"""`kraft schedule` and `kraft produce --delay`, against a real node."""

import json

import pytest

from tests.schedules.sites import HOUR_S


@pytest.mark.ci
async def test_a_schedule_is_created_listed_described_and_cancelled(site, kraft):
    assert "No schedules yet" in (await kraft(site, "schedule", "list")).err
    made = await kraft(
        site, "schedule", "create", "t", "remind", "--id", "c", "--delay", "2h30m", "-k", "k", "-H", "a=b"
    )
    assert made.out.startswith("Scheduled c in t. It is due at 20")
    assert made.out.endswith("Z (in 2 h).\n")
    await kraft(site, "schedule", "create", "t", "ping", "--id", "p", "--every", "10m")
    assert (await kraft(site, "schedule", "list", "t", "-q")).out == "p\nc\n"
    first = await kraft(site, "schedule", "list", "t", "--limit", "1")
    assert "every 10m" in first.out
    assert "Showing the first 1" in first.err
    assert (await kraft(site, "schedule", "list")).out.splitlines()[1].split()[:3] == ["t", "2", "0"]
    described = (await kraft(site, "schedule", "describe", "t", "c")).out
    assert described.endswith("Key:       k\nHeaders:   a=b\nValue:     remind\n")
    cancelled = await kraft(site, "schedule", "cancel", "t", "c", "gone", "--format", "json", code=3)
    assert json.loads(cancelled.out) == {"topic_name": "t", "cancelled": ["c"], "not_pending": ["gone"]}
    await kraft(site, "schedule", "describe", "t", "c", code=3)


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ((), "Say when"),
        (("--delay", "30m1h"), "a time such as"),
        (("--delay", "1h,30m"), "a time such as"),
        (("--at", "2030-01-04T09:00"), "has no time zone"),
        (("--every", "1h"), "needs --id"),
        (("--delay", "1h", "--at", "2030-01-04T09:00Z"), "use one of them"),
    ],
)
async def test_a_time_that_is_missing_or_unclear_is_a_usage_error(kraft, options, words):
    assert words in (await kraft(None, "schedule", "create", "t", "v", *options, code=2)).err


@pytest.mark.ci
async def test_produce_schedules_its_records_and_names_the_line_that_is_refused(site, kraft, tmp_path, monkeypatch):
    monkeypatch.setattr("cli.records.producing.later_producer.SCHEDULES_MAX", 2)
    await site.configure(max_message_bytes="1000")
    for name, content in (("a", "1"), ("b", "2"), ("c", "3"), ("d", "x" * 1_000)):
        (tmp_path / name).write_text(content)
    failed = await kraft(site, "produce", "t", "-fa", "-fb", "-fc", "-fd", "--delay", "1h", "-H", "h=v", code=1)
    assert "file 4: the record is above" in failed.err
    assert "3 records acknowledged" in failed.err
    assert (await kraft(site, "produce", "t", "now", "--at", "2000-01-01T00:00Z")).out.startswith("Scheduled 1 record")
    assert await site.delivered(left=3) == ["now"]
    site.move_time(HOUR_S + 1)
    assert await site.delivered() == ["1", "2", "3", "now"]
    assert (await site.records())[-1]["headers"]["h"] == "v"


@pytest.mark.ci
async def test_produce_warns_once_that_the_records_of_a_key_have_no_order(site, kraft, tmp_path):
    (tmp_path / "a").write_text("1")
    for options, warnings_count in ((("-fa", "-fa"), 0), (("-fa", "-kk"), 0), (("-fa", "-fa", "-fa", "-kk"), 1)):
        assert (await kraft(site, "produce", "t", *options, "--delay", "1h")).err.count(
            "repeats a key"
        ) == warnings_count


@pytest.mark.ci
async def test_a_cron_line_shows_its_next_three_times_and_its_warning(site, kraft):
    made = await kraft(site, "schedule", "create", "t", "v", "--id", "c", "--cron", "*/90 * * * *")
    described = await kraft(site, "schedule", "describe", "t", "c")
    assert (made.out.count(":00:00Z"), described.out.count(":00:00Z")) == (3, 3)
    assert "--every 5400s" in made.err


@pytest.mark.ci
async def test_schedules_that_lose_their_right_are_named_and_get_a_new_owner(site, kraft, monkeypatch):
    monkeypatch.setattr("api.http.schedules.owners.PARTS_MAX", 2)
    await site.create("u")
    await site.schedule("other", "u", id="other", delay_s=2 * HOUR_S)
    for name in "abcde":
        await site.schedule(name, id=name, delay_s=HOUR_S)
    await kraft(site, "acl", "enforce", "off")
    await kraft(site, "acl", "grant", "ANONYMOUS", "alter,describe", "--cluster")
    await kraft(site, "acl", "grant", "ANONYMOUS", "read", "t", "u")
    assert (await kraft(site, "acl", "enforce")).err == ""
    for mode in ("report", "on"):
        assert "5 schedules of ANONYMOUS in t" in (await kraft(site, "acl", "enforce", mode)).err

    await kraft(site, "acl", "grant", "ANONYMOUS", "write", "u")
    assert "transfer ANONYMOUS --topic t --to USER" in (await kraft(site, "acl", "enforce")).err
    assert "transfer ANONYMOUS --to USER" in (await kraft(site, "acl", "revoke", "ANONYMOUS", "write", "u")).err

    await kraft(site, "user", "create", "shop", "--random")
    await kraft(site, "acl", "grant", "shop", "write", "t")
    times = {row["id"]: row["due"] for row in await site.pending()}
    moved = await kraft(site, "schedule", "transfer", "ANONYMOUS", "--to", "shop", "--topic", "t")
    assert moved.out == "Transferred 5 schedules of ANONYMOUS to shop.\n"
    assert moved.err.splitlines()[1:-1] == ["  1 schedule of ANONYMOUS in u: other"]
    assert {row["id"]: row["due"] for row in await site.pending()} == times

    assert "5 schedules of shop in t" in (await kraft(site, "acl", "revoke", "shop", "write", "t")).err
    await kraft(site, "acl", "grant", "shop", "write", "t")
    assert "5 schedules of shop in t" in (await kraft(site, "user", "delete", "shop", "--keep-rules")).err
    site.move_time(HOUR_S + 1)
    assert await site.delivered() == [*"abcde"]
