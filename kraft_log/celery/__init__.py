"""Kraft as Celery's broker: a transport for kombu, which docs/guides/celery.md explains.

    CELERY_BROKER_URL=kraft://host:8082/shop

`kraft_log/_kombu_plugin.py` tells kombu of that scheme. Where entry points are missing, as in a frozen program, import
this package, or set `broker_transport = "kraft_log.celery:Transport"`.

Only `Transport` is public. It and `channel.py` implement kombu's interface. Queues that workers share are in
`task_queues.py` and `feed.py`, and queues that belong to one process in `private_queues.py`. `worker_hooks.py` and
`running_worker.py` reach into Celery's worker, as far as `private_parts.py` allows.
"""

from kraft_log import _kombu_plugin  # noqa: F401 - registers the scheme
from kraft_log.celery.transport import Transport

__all__ = ["Transport"]
