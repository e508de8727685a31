"""No setting of the schedules' internal topic lets retention delete them (D2)."""

from tests.schedules.sites import HOUR_S


async def test_the_settings_on_which_pending_schedules_rely_cannot_be_changed(site):
    await site.schedule(delay_s=HOUR_S)
    for change, reason in (
        ({"name": "cleanup.policy", "value": "compact,delete"}, "must be 'compact'"),
        ({"name": "cleanup.policy", "operation": "DELETE"}, "must be 'compact'"),
        ({"name": "max.message.bytes", "value": "1000"}, "pending schedules rely on it"),
    ):
        refusal = await site.http("POST", "/topics/__schedules/configs:alter", json={"data": [change]}, status=400)
        assert reason in refusal["message"]
    await site.configure("__schedules", min_insync_replicas="1")
