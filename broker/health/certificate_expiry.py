"""Reports the certificates of this node that expire soon, and those of their authorities, in health and in the log.

It is a notice at first, because rolling restarts wait for a healthy cluster. A certificate that lives only for days,
and is renewed in time, never makes the cluster unhealthy.
"""

import asyncio
import time
from collections.abc import Mapping, Sequence
from typing import Final

from broker.clock import Clock
from broker.event_log import logger
from broker.health.conditions import Condition, Finding
from runtime.tls.expiry import Lifetime

DAY_S: Final = 86_400
NOTICE_S: Final = 30 * DAY_S
WARNING_S: Final = 7 * DAY_S
WARNING_SHARE: Final = 0.1
"""A warning also needs the certificate to have less than this share of its life left."""
CHECK_S: Final = 60.0


class CertificateExpiry:
    """Watches `lifetimes`, which has for each link those of its certificate and authorities, and follows renewals."""

    def __init__(self, lifetimes: Mapping[str, Sequence[Lifetime]], node_id: int, clock: Clock) -> None:
        self._lifetimes = lifetimes
        self._node_id = node_id
        self._clock = clock

    def findings(self) -> list[Finding]:
        """Return a finding for each certificate that ends soon, the earliest first. Links that share one share it."""
        now_s = self._clock.wall_ms() / 1000
        links: dict[tuple[Lifetime, bool], dict[str, None]] = {}
        for link, path in self._lifetimes.items():
            for depth, lifetime in enumerate(path):
                if lifetime.end_s - now_s < NOTICE_S:
                    links.setdefault((lifetime, depth > 0), {})[link] = None
        found = []
        for ((end_s, start_s), is_authority), names in sorted(links.items()):
            is_urgent = end_s - now_s < min(WARNING_S, WARNING_SHARE * (end_s - start_s))
            text = (
                f"the {'CA ' if is_authority else ''}certificate of node {self._node_id} ({', '.join(names)}) "
                f"{'expires' if now_s < end_s else 'expired'} on {time.strftime('%F %R', time.gmtime(end_s))} UTC: "
                f"{'replace the CA on all nodes and clients' if is_authority else 'renew it, which needs no restart'}"
            )
            condition = Condition.CERTIFICATE_EXPIRES if is_urgent else Condition.CERTIFICATE_EXPIRES_NOTICE
            found.append(Finding(condition, text))
        return found

    async def run(self) -> None:
        """Log each finding when it appears, and then daily, until the task is cancelled."""
        logged_ms: dict[Finding, float] = {}
        while self._lifetimes:
            now_ms = self._clock.wall_ms()
            logged_ms = {finding: at_ms for finding, at_ms in logged_ms.items() if abs(now_ms - at_ms) < 1000 * DAY_S}
            for finding in self.findings():
                if finding not in logged_ms:
                    logged_ms[finding] = now_ms
                    logger().warning("certificate expires", reason=finding.text)
            await asyncio.sleep(CHECK_S)
