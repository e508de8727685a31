"""A take-over says which schedules it may bring back in topics that are in use."""

from tests.broker.remote.sites import TIERED, stored_site
from tests.schedules.sites import HOUR_S, SchedulingSite


async def test_a_take_over_warns_of_the_schedules_of_topics_that_the_cluster_has(tmp_path, folder, kraft):
    async with stored_site(tmp_path / "lost", folder) as lost:
        site = SchedulingSite(lost.cluster)
        await site.create("t", remote_storage_enable="false")
        await site.create("other", **TIERED)
        for name in ("t", "other"):
            await site.schedule(name=name, delay_s=HOUR_S)
        await lost.checkpoint()
    async with stored_site(tmp_path / "new", folder) as successor:
        site = SchedulingSite(successor.cluster)
        await site.create("t")
        taken = await kraft(site, "restore", folder, "--take-over", "-y")
        assert "The checkpoint has 1 schedule of topics that this cluster has already" in taken.err
        assert 1 == len(await site.pending())
