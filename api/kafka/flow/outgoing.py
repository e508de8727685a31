"""The outgoing side of a connection, which sends answers, counts unsent bytes, and notices clients that do not read.

Bytes that the socket accepts at once are written without a copy. The rest waits in a queue, from which the transport
gets one piece at a time. Over TLS all bytes take that way, so a slow client never has more than one piece encrypted in
advance. A large answer is sent in steps, so that a client that reads fast can't keep the loop to itself.

Invariants:
- Bytes leave in the order in which they were passed to `write`.
- All unsent bytes are counted, including the bytes in the transport's buffers. The count is updated with each piece and
  at each `check_progress`. Bytes that the client has read are not counted.
"""

import asyncio
import itertools
import os
from collections import deque
from collections.abc import Callable
from typing import Final

from api.kafka.flow.bytes_in_flight import KafkaBytesInFlight
from broker.fetches.large_batches import Turn
from broker.steps import STEP_BYTES
from runtime.background.work_queue import Flow
from runtime.sockets.unsent_bytes import unacknowledged_bytes
from runtime.tls.transport import PIECE_BYTES as TLS_PIECE_BYTES
from wire.schema import Buffer

PIECE_BYTES: Final = 64 * 1024
WRITEV_MAX: Final = 1024
"""The most buffers that one `writev` accepts on Linux and macOS (IOV_MAX)."""
WRITE_BYTES_MAX: Final = 3 * STEP_BYTES
"""The most bytes of one direct write, unless a single buffer is larger. An answer with one MiB of records fits."""


class OutgoingAnswers:
    """Sends the encoded answers of one connection, and keeps their memory counted in `KafkaBytesInFlight`."""

    __slots__ = (
        "_account",
        "_client",
        "_counted_bytes",
        "_given_bytes",
        "_held_bytes",
        "_is_closing",
        "_is_for_follower",
        "_is_paused",
        "_is_step_due",
        "_kept_bytes",
        "_loop",
        "_on_taken",
        "_piece_bytes",
        "_queue",
        "_sent_of_first",
        "_socket_fd",
        "_step_bytes_max",
        "_taken_bytes",
        "_taken_s",
        "_transport",
        "_writes_directly",
        "queued_bytes",
        "turn",
    )

    def __init__(
        self,
        transport: asyncio.Transport,
        account: KafkaBytesInFlight,
        on_taken: Callable[[], None],
        client: Callable[[], Flow],
    ) -> None:
        """`on_taken` is called when the client has read a part of the queue. `client` names it for health."""
        self._transport = transport
        self._account = account
        self._on_taken = on_taken
        self._client = client
        self._loop = asyncio.get_running_loop()
        socket = transport.get_extra_info("socket")
        is_encrypted = transport.get_extra_info("ssl_object") is not None
        self._socket_fd: int | None = None if socket is None else socket.fileno()
        self._writes_directly = socket is not None and not is_encrypted
        # Without TLS, only the bytes of a slow client are sent in pieces. With TLS, a step replaces a direct write.
        self._piece_bytes = TLS_PIECE_BYTES if is_encrypted else PIECE_BYTES
        self._step_bytes_max = WRITE_BYTES_MAX if is_encrypted else STEP_BYTES
        self._queue: deque[Buffer] = deque()
        self._sent_of_first = 0
        self.queued_bytes = 0
        """The size of the queued buffers. A partly sent buffer counts in full, because all of it is still in memory."""
        self._kept_bytes = 0
        self._held_bytes = 0
        self._counted_bytes = 0
        """The part of `_held_bytes` that `turn` does not cover."""
        self.turn = Turn(account.large)
        """A fetch takes this turn for a large batch, and it ends here when that batch has been sent."""
        self._given_bytes = self._taken_bytes = 0
        self._taken_s = 0.0
        self._is_paused = False
        self._is_step_due = False
        """Whether a step has ended before the queue was empty, so that the next iteration of the loop sends more."""
        self._is_closing = False
        self._is_for_follower = False

    def start(self) -> None:
        """Have asyncio call `pause_writing` whenever its buffer holds bytes, and `resume_writing` when it is empty.

        asyncio may make the first such call before this method returns.
        """
        self._transport.set_write_buffer_limits(high=0, low=0)

    def stalled_s(self, now_s: float) -> float:
        """Return for how many seconds the client has read none of its answers, or has kept a closing connection open.

        Return 0 if the connection is not closing and has nothing to send.
        """
        return now_s - self._taken_s if self._is_closing or self._held_bytes > self._kept_bytes else 0.0

    def write(self, buffers: list[Buffer]) -> None:
        """Send the buffers after all buffers that were written before. Do nothing if the connection is closing."""
        if self._is_closing or self._transport.is_closing():
            return
        if not self._queue and not self._is_paused:
            if self._writes_directly:
                count, self._sent_of_first = self._write_now(buffers)
                if count == len(buffers):
                    if self.turn.used_bytes:
                        self._pass_turn()
                    return
                buffers = buffers[count:]
            self._taken_s = self._loop.time()
            self._given_bytes = self._taken_bytes = 0
        self._queue.extend(buffers)
        size_bytes = sum(map(len, buffers))
        self.queued_bytes += size_bytes
        self._given_bytes += size_bytes
        self._feed()

    def keep(self, count: int) -> None:
        """Count `count` bytes of encoded answers that wait behind an earlier answer. A negative count releases them."""
        self._kept_bytes += count
        self._note()

    def serve_follower(self) -> None:
        """Exempt this connection's answers from the memory limit, because a follower must not wait for consumers."""
        if not self._is_for_follower:
            self._hold(0)
            self._is_for_follower = True
            self._note()

    def pause(self) -> None:
        """Stop passing pieces to the transport, because its buffer holds unsent bytes."""
        self._is_paused = True

    def resume(self) -> None:
        """Continue to send the queue, because the transport's buffer has become empty."""
        self._is_paused = False
        self._taken_s = self._loop.time()
        self._send_more()

    def _end_step(self) -> None:
        """Send nothing more in this iteration of the loop, and continue in the next."""
        if not self._is_step_due:
            self._is_step_due = True
            self._loop.call_soon(self._next_step)

    def _next_step(self) -> None:
        self._is_step_due = False
        if not self._is_paused and self._queue and not self._transport.is_closing():
            self._taken_s = self._loop.time()
            self._send_more()

    def _send_more(self) -> None:
        if self._queue:
            if self._writes_directly and not self._is_step_due:
                self._write_queue_now()
            self._feed()
            self._on_taken()
        else:
            self._note()

    def check_progress(self, now_s: float) -> None:
        """Find out whether the client has read anything since the last call, which was about a second ago.

        This polls the kernel's send buffer too, because no event reports that the client has taken bytes from it.
        """
        if self._held_bytes <= self._kept_bytes:
            return
        left_bytes = self.queued_bytes - self._sent_of_first + self._transport.get_write_buffer_size()
        taken_bytes = self._given_bytes - left_bytes - unacknowledged_bytes(self._transport)
        if taken_bytes > self._taken_bytes:
            self._taken_s = now_s
        self._taken_bytes = taken_bytes
        self._note()

    def close(self) -> None:
        """Close the connection once everything is sent."""
        if not self._is_closing:
            self._is_closing = True
            if not self._queue:
                self._end()

    def release(self) -> None:
        """Release the memory of a closed connection."""
        self._queue.clear()
        self.queued_bytes = self._kept_bytes = 0
        self._hold(0)
        self.turn.close()

    def _feed(self) -> None:
        """Pass pieces of the queue to the transport until it has to buffer bytes, or the queue or the step ends."""
        queue = self._queue
        step_bytes = 0
        while queue and not self._is_paused and not self._is_step_due and not self._transport.is_closing():
            if step_bytes >= self._step_bytes_max:
                self._end_step()
                break
            step_bytes += self._piece_bytes
            first = queue[0]
            start = self._sent_of_first
            end = start + self._piece_bytes
            if end < len(first):
                self._sent_of_first = end
                piece = memoryview(first)[start:end]
                # A plain transport may keep a view, and with it the whole buffer. TLS keeps only what it has encrypted.
                self._transport.write(bytes(piece) if self._writes_directly else piece)
                continue
            self.queued_bytes -= len(queue.popleft())
            self._sent_of_first = 0
            self._transport.write(self._with_following(memoryview(first)[start:] if start else first))
        if self.turn.used_bytes:
            self._pass_turn()
        self._note()
        if self._is_closing and not queue:
            self._end()

    def _pass_turn(self) -> None:
        """End the turn if its batch has been sent, or note that the batch only waits for the client."""
        if self._queue:
            self.turn.on_sending(self._client())
        elif self.turn.used_bytes > self._kept_bytes:  # otherwise the batch waits behind an unfinished answer
            self.turn.end()

    def _with_following(self, first: Buffer) -> Buffer:
        """Return `first` joined with as many of the next queued buffers as fit into a piece, and dequeue those buffers.

        Joining saves slow writes, because an answer may have two buffers for each partition.
        """
        queue = self._queue
        parts = [first]
        size_bytes = len(first)
        while queue and size_bytes + len(queue[0]) <= self._piece_bytes:
            parts.append(queue.popleft())
            size_bytes += len(parts[-1])
        self.queued_bytes -= size_bytes - len(first)
        return first if len(parts) == 1 else b"".join(parts)

    def _end(self) -> None:
        """Close the transport, and restart the time that `stalled_s` measures.

        The close needs that deadline, because it never finishes if the client does not read the last bytes.
        """
        self._taken_s = self._loop.time()
        self._transport.close()

    def _write_queue_now(self) -> None:
        queue = self._queue
        start = self._sent_of_first
        buffers = list(itertools.islice(queue, WRITEV_MAX))
        if start:
            buffers[0] = memoryview(buffers[0])[start:]
        count, sent = self._write_now(buffers)
        self._sent_of_first = sent if count else start + sent
        for _ in range(count):
            self.queued_bytes -= len(queue.popleft())

    def _write_now(self, buffers: list[Buffer]) -> tuple[int, int]:
        """Write directly to the socket as much as it accepts without blocking, but no more than `WRITE_BYTES_MAX`.

        Return how many buffers were sent completely, and how many bytes of the next buffer were sent. Bypassing asyncio
        avoids its copies. Before Python 3.12 it copies fetched bytes twice, which costs more than all other work.
        """
        assert self._socket_fd is not None
        count = offered = 0
        for buffer in buffers:
            offered += len(buffer)
            if count == WRITEV_MAX or (offered > WRITE_BYTES_MAX and count > 0):
                break
            count += 1
        try:
            written = os.writev(self._socket_fd, buffers[:count])
        except OSError:
            return 0, 0  # the socket is full, or has failed; then the transport meets the same failure
        for position, buffer in enumerate(buffers):
            if position == count:
                self._end_step()  # the socket has taken all that it was offered
                return position, 0
            if written < len(buffer):
                return position, written
            written -= len(buffer)
        return len(buffers), 0

    def _note(self) -> None:
        self._hold(self._kept_bytes + self.queued_bytes + self._transport.get_write_buffer_size())

    def _hold(self, held_bytes: int) -> None:
        self._held_bytes = held_bytes
        count = max(held_bytes - self.turn.used_bytes, 0) - self._counted_bytes
        if count:
            counted_bytes = self._counted_bytes + count
            if self._is_for_follower:
                self._account.change_exempt(count)
            else:
                self._account.answers.change(count)
            self._counted_bytes = counted_bytes
