"""The private parts of Celery and kombu that the transport uses. A new release may drop any of them.

docs/internals/decisions/0036-private-parts-of-celery.md says why Celery has no upper bound all the same.
"""

import functools
import pkgutil
from typing import Final, NamedTuple

import celery
import kombu

from kraft_log.celery.application import warn_once


class Refinement(NamedTuple):
    """An optional feature of the transport, and the private parts of Celery that it needs."""

    loss: str
    """What users lose if one of the parts is missing, in the words of the worker's warning."""
    parts: tuple[str, ...]


HIDDEN_URL: Final = Refinement("Celery may show the URL's password", ("celery.app.utils:HIDDEN_SETTINGS.pattern",))
MINGLE: Final = Refinement(
    "a new worker does not learn which tasks were revoked",
    (
        "celery.worker.consumer.mingle:Mingle.compatible_transports",
        "celery.worker.consumer.mingle:Mingle.sync",
        "celery.worker.state:maybe_shutdown",
    ),
)
PROMPT_VERDICTS: Final = Refinement(
    "the pools of threads and greenlets acknowledge tasks late",
    ("celery.worker.request:Request._on_ack", "celery.worker.request:Request.on_reject"),
)
START_CHECK: Final = Refinement(
    "prefetched tasks run even without their locks, and are given back only at the end of a shutdown",
    (
        "celery.worker.request:Request.execute_using_pool",
        "celery.worker.worker:WorkController.semaphore",
        "celery.worker.state:requests",
        "celery.worker.state:reserved_requests",
        "celery.worker.state:should_stop",
    ),
)
SHARED_BURSTS: Final = Refinement("one worker may prefetch a whole burst", ("celery.worker.state:reserved_requests",))

CHANNEL_PARTS: Final = ("_consumers", "_delivery_tags", "_inplace_augment_message", "_tag_to_queue")
"""What the transport's channel inherits from kombu's. It can't work without them, so they are no refinement."""


def check_channel(channel: object) -> None:
    """Raise RuntimeError if kombu has not given a new channel all the private parts that the transport needs."""
    for part in CHANNEL_PARTS:
        if not hasattr(channel, part):
            raise RuntimeError(
                f"kombu {kombu.__version__} lacks Channel.{part}, which kraft:// needs: "
                "upgrade Kraft's client, or use an older kombu"
            )


@functools.cache
def is_available(refinement: Refinement) -> bool:
    """Return whether Celery has all parts that the refinement needs, and warn if it does not."""
    for part in refinement.parts:
        try:
            pkgutil.resolve_name(part)
        except (ImportError, AttributeError):
            text = "Celery %s lacks %s, so %s: upgrade Kraft's client, or use an older Celery"
            warn_once(text, celery.__version__, part, refinement.loss)
            return False
    return True
