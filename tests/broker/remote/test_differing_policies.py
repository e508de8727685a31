"""Topics with remote storage, while only some of the nodes' files compact them (S32)."""

import pytest

from broker.health import uncompacted_logs
from tests.broker.other_files import state_also
from tests.broker.remote.recipes import write_each
from tests.broker.remote.sites import tiered_site
from tests.waiting import until


@pytest.mark.ci
@pytest.mark.parametrize("is_uploaded", [True, False])
async def test_the_store_keeps_the_keys_and_the_topic_can_still_be_compacted(
    tmp_path, folder, monkeypatch, is_uploaded
):
    monkeypatch.setattr(uncompacted_logs, "SEARCH_INTERVAL_MS", 0)
    state_also(monkeypatch, cleanup_policy="compact,delete")
    async with tiered_site(tmp_path / "site", folder, settings=["log.retention.check.interval.ms=100"]) as site:
        await until(lambda: site.node.image.file_defaults)
        total = {"retention_bytes": "1000"}
        local = {"local_retention_bytes": "0"}
        # "chosen" leaves the disk only after retention has moved its start, because its one object would stay whole.
        for name, policy, limits in (("t", {}, total | local), ("chosen", {"cleanup_policy": "delete"}, total)):
            await site.create(name, segment_bytes="1000", **policy, **({} if is_uploaded else limits))
            await write_each(site, b"x" * 200, 30, name)
            await site.checkpoint()
            await site.configure(name, **limits)
        await until(lambda: site.uploaded("chosen").start_offset)
        await site.configure("chosen", **local)
        await site.free("chosen")
        await site.checkpoint()
        assert (site.uploaded().start_offset, site.uploaded().is_freed) == (0, False)
        assert "t-0 grow beyond retention.bytes" in str(site.node.health().notices)
