"""A seek or a deletion of an inbox's group says what it does to that inbox, and can still be made."""

import pytest

from broker.shares.usage import readers
from tests.broker.groups.lag.inbox_marks import mark
from tests.cli.backups.conftest import kraft
from tests.cli.backups.sites import records, running_site

__all__ = ["kraft"]

pytestmark = pytest.mark.ci


@pytest.fixture
async def site(tmp_path):
    async with running_site(tmp_path / "site") as running:
        await running.create()
        await running.write(records(b"a", b"b", b"c"))
        await running.commit("billing", 1, metadata=mark())
        yield running


async def consequences(site, method, path, body=None):
    change = {"method": method, "path": f"/v3/clusters/-/consumer-groups/{path}", "body": body or {}}
    return (await site.http("POST", "/changes:preview", json={"changes": [change]}))["consequences"]


async def about_inboxes(site, group, body):
    found = await consequences(site, "POST", f"{group}/offsets:reset", body)
    return [consequence for consequence in found if "inbox" in consequence["sentence"]]


async def test_every_kind_of_seek_of_an_inboxes_group_names_the_inboxes_commands(site):
    await site.commit("plain", 1, metadata='{"kraft_inbox": "not really"}')
    unmoved = {"topic_name": "t", "partition_id": 0, "offset": 1, "skipped_count": 0, "replayed_count": 0}
    seeks = [
        {"to": "earliest"},
        {"to": "latest"},
        {"shift": -1},
        {"offset": 2},
        {"timestamp": 0},
        {"offsets": [unmoved]},
    ]
    for seek in seeks:
        (found,) = await about_inboxes(site, "billing", seek)
        assert "`kraft inbox resume --at group` or `--at stored`" in found["sentence"]
        assert (found["kind"], found["needs_confirmation"]) == ("clients_stop", False)
        assert await about_inboxes(site, "plain", seek) == []
        assert await about_inboxes(site, "new", seek) == []
    assert await about_inboxes(site, "billing", {"to": "latest", "dry_run": True}) == []


async def test_a_seek_of_a_group_that_is_too_large_to_check_says_so(site, monkeypatch):
    monkeypatch.setattr(readers, "PARTITIONS_MAX", 0)
    (found,) = await about_inboxes(site, "billing", {"to": "earliest"})
    assert found["sentence"].startswith("Could not check whether group billing belongs to an inbox")


async def test_the_command_warns_of_a_seek_of_an_inboxes_group_and_makes_it(site, kraft):
    assert "belongs to an inbox" in (await kraft(site, "group", "seek", "billing", "--to", "end", "--dry-run")).err
    assert "belongs to an inbox" in (await kraft(site, "group", "seek", "billing", "--to", "end")).err
    assert (await site.offsets())["billing", "t", 0][:2] == (3, "")


async def test_a_deletion_of_an_inboxes_group_does_not_say_that_records_are_skipped(site):
    (found,) = await consequences(site, "DELETE", "billing")
    assert "positions and parked records stay in its database" in found["sentence"]
    assert "skip" not in found["sentence"]
