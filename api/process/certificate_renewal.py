"""Log when a running node has loaded renewed certificates, keys or authorities, and when it can't use them.

Each TLS context reads its changed files by itself before a new connection (`runtime/tls/renewed_context.py`). This
module checks the files too, so that the log shows the outcome without waiting for a client.
"""

import asyncio
from typing import Final

from api.process.node_tls import NodeTls
from broker.event_log import logger
from runtime.tls.renewed_context import RenewedContext

CHECK_S: Final = 30.0


class CertificateRenewal:
    """Checks a node's TLS contexts for changed files, and logs each renewal and each new failure.

    Contexts that share their first file get one log line together. That file is the certificate, if the context has
    one.
    """

    def __init__(self, tls: NodeTls) -> None:
        self._contexts = tls.contexts
        self._logged = self._versions()
        self._failures: set[str] = set()

    async def run(self) -> None:
        """Check the files every `CHECK_S` seconds until the task is cancelled. Return at once if there is no TLS."""
        while self._contexts:
            await asyncio.sleep(CHECK_S)
            self._check(is_forced=False)

    def reload(self) -> None:
        """Read all TLS files again now, even if they look unchanged. The node's loop calls this at SIGHUP.

        A file that can't be used is logged, and nothing is raised.
        """
        self._failures.clear()
        self._check(is_forced=True)

    def _check(self, *, is_forced: bool) -> None:
        for context in self._contexts:
            context.renew(is_forced=is_forced)
        failures = {_first_file(context): context.failure for context in self._contexts if context.failure is not None}
        for file, reason in failures.items():
            if reason not in self._failures:
                logger().warning("certificate not renewed", file=file, reason=reason)
        self._failures = set(failures.values())
        versions = self._versions()
        changed = (
            context for context, old, new in zip(self._contexts, self._logged, versions, strict=True) if old != new
        )
        for file in sorted({_first_file(context) for context in changed} - failures.keys()):
            logger().info("certificate renewed", file=file)
        self._logged = versions

    def _versions(self) -> list[object]:
        return [context.versions for context in self._contexts]


def _first_file(context: RenewedContext) -> str:
    return next(iter(context.versions), "")
