"""The cached reads of all queues on a node share one limit on memory."""

from broker.configuration.config import load_config
from broker.shares.job_log import KeptReads


class Log:
    """Stands for a `JobLog` that has cached one read."""

    def __init__(self, kept, size_bytes):
        self.kept, self.size_bytes = kept, size_bytes
        kept.count(self, size_bytes)

    def forget(self):
        self.size_bytes = 0
        self.kept.count(self, 0)


def test_caches_stay_up_to_the_limit_and_beyond_it_the_least_recent_are_dropped():
    kept = KeptReads(load_config(None, {}, [])[0])
    kept.bytes_max = 100
    logs = [Log(kept, size_bytes) for size_bytes in (40, 30, 30)]
    assert [log.size_bytes for log in logs] == [40, 30, 30]

    kept.count(logs[0], 40)  # the first log reads again
    logs.append(Log(kept, 20))
    assert [log.size_bytes for log in logs] == [40, 0, 30, 20]

    logs.append(Log(kept, 500))  # a read above the limit stays, because its jobs are about to be delivered
    assert [log.size_bytes for log in logs] == [0, 0, 0, 0, 500]
