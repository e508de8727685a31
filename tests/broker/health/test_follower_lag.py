"""A follower's lag is the age of the oldest record that it lacks, however far behind it is."""

from types import SimpleNamespace

import pytest

from broker.health.follower_lag import FollowerLag


class LedReplica:
    """Gets one record in each second, and its follower stays `lag_s` behind."""

    leader_epoch = 1

    def __init__(self, lag_s):
        self.log, self._lag_s = SimpleNamespace(log_end_offset=0), lag_s

    def followers_behind(self):
        return {2: max(0, self.log.log_end_offset - self._lag_s - 1)}

    def waits_for(self, _broker_id):
        return False


@pytest.mark.parametrize("lag_s", [0, 3, 100, 1_000])
async def test_steady_lag_is_measured_to_a_fifth(lag_s):
    replica = LedReplica(lag_s)
    loop = SimpleNamespace(time=lambda: replica.log.log_end_offset)
    lag = FollowerLag(SimpleNamespace(replicas=lambda: [replica], loop=loop))
    for second in range(2 * lag_s + 5):
        replica.log.log_end_offset += 1
        await lag._sample()
        assert 0.8 * min(second, lag_s) <= lag.lags_s[2, False] <= lag_s
