"""Kraft as Celery's broker: a transport for kombu, which docs/guides/celery.md explains.

    broker_transport = "kraft_log.celery:Transport"
    broker_url = "kraft://host:8082/shop"

kombu has no entry points for transports. Importing this package makes the first setting unnecessary.

Only `Transport` is public. It and `channel.py` implement kombu's interface. Queues that workers share are in
`task_queues.py` and `feed.py`, and queues that belong to one process in `signals.py`.
"""

from kombu.transport import TRANSPORT_ALIASES

from kraft_log.celery.transport import Transport

__all__ = ["Transport"]

TRANSPORT_ALIASES["kraft"] = "kraft_log.celery:Transport"
