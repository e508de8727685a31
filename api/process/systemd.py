"""Report the state of this process to systemd: started, stopping, alive (`Type=notify`, `WatchdogSec=`).

The protocol is that of sd_notify(3): a datagram with lines of KEY=VALUE goes to the socket that NOTIFY_SOCKET names.
Without that variable nothing is sent. A failure to send is ignored, and systemd then acts on its own timeouts.
"""

import asyncio
import contextlib
import socket
from collections.abc import Mapping
from typing import Final

SOCKET: Final = "NOTIFY_SOCKET"
WATCHDOG: Final = "WATCHDOG_USEC"
WATCHDOG_PID: Final = "WATCHDOG_PID"


class Systemd:
    """Sends the state of this process to systemd's socket at `address`, or does nothing if `address` is None.

    `watchdog_s` is the time without a keep-alive message after which systemd ends the process, or None without a
    watchdog.
    """

    def __init__(self, address: str | None, *, watchdog_s: float | None = None) -> None:
        self._address = address
        self._watchdog_s = watchdog_s
        self._last = ""

    @classmethod
    def of(cls, environ: Mapping[str, str], pid: int) -> "Systemd":
        """Create the notifier for the process `pid` from the environment variables that systemd has set, if any."""
        interval = environ.get(WATCHDOG, "")
        is_watched = interval.isdecimal() and int(interval) > 0 and environ.get(WATCHDOG_PID, str(pid)) == str(pid)
        return cls(environ.get(SOCKET) or None, watchdog_s=int(interval) / 1e6 if is_watched else None)

    def started(self, status: str) -> None:
        """Report that the service has started, so that `systemctl start` returns. `systemctl status` shows `status`."""
        self._send_once(f"READY=1\nSTATUS={status}")

    def starting(self, status: str) -> None:
        self._send_once(f"STATUS={status}")

    def stopping(self) -> None:
        self._send_once("STOPPING=1\nSTATUS=stopping")

    async def keep_alive(self) -> None:
        """Send keep-alive messages to systemd's watchdog, twice as often as it requires, until cancelled.

        The messages show that the event loop runs. Without a watchdog, return at once.
        """
        while self._address is not None and self._watchdog_s is not None:
            self._send("WATCHDOG=1")
            await asyncio.sleep(self._watchdog_s / 2)

    def _send_once(self, message: str) -> None:
        if message != self._last:
            self._last = message
            self._send(message)

    def _send(self, message: str) -> None:
        if self._address is None:
            return
        # A leading "@" stands for a socket in Linux's abstract namespace.
        address = "\0" + self._address[1:] if self._address.startswith("@") else self._address
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.settimeout(0)
            sender.sendto(message.encode(), address)
