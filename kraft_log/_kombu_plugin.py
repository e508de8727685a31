"""Tells kombu of the scheme `kraft://`, so that `CELERY_BROKER_URL` alone moves an application.

kombu has no entry points for transports, but it loads those for serializers before Celery connects. Every program that
uses kombu therefore imports this module, whatever its broker is. So the module must never raise, and must not load the
client.
"""

import contextlib
from typing import Final

NO_SERIALIZER: Final = (None, None, "application/x-kraft-none")
"""The entry point's value. It has neither an encoder nor a decoder, so kombu accepts no further content type."""

with contextlib.suppress(Exception):  # if kombu has changed, `broker_transport` still names the transport
    from kombu.transport import TRANSPORT_ALIASES

    TRANSPORT_ALIASES.setdefault("kraft", "kraft_log.celery:Transport")
