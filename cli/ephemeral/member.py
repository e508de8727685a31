"""One node of an ephemeral cluster: its process, and the socket for its orders (`api/faults/parent_process.py`)."""

import json
import os
import signal
import socket
from collections.abc import Iterable, Sequence
from typing import Any

from cli.local.data_directory import LocalNode
from cli.local.startup import exit_cause
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.installation import ForkNode


class EphemeralNode:
    """A node that runs, is paused, or has been killed."""

    def __init__(self, node: LocalNode, fork_node: ForkNode) -> None:
        self._fork_node = fork_node
        self.node = node
        self.pid: int | None = None
        self.is_paused = False
        self.faults_known = 0
        """How many of the cluster's `fail_next` faults the node's current process has received."""
        self.channel: socket.socket | None = None

    @property
    def node_id(self) -> int:
        return self.node.node_id

    @property
    def takes_orders(self) -> bool:
        return self.pid is not None and not self.is_paused

    def start(self, not_inherited: Iterable[socket.socket]) -> None:
        """Start the node's process, without waiting until it is ready.

        The new process closes the sockets in `not_inherited`.
        """
        assert self.pid is None
        self.channel, its_channel = socket.socketpair()
        arguments = ["-c", str(self.node.config_file), "--local-nodes", str(self.node.count_local_nodes())]
        self.pid = self._fork_node(
            arguments,
            channel=its_channel,
            log_file=self.node.log_file,
            not_inherited=[*not_inherited, self.channel],
        )
        its_channel.close()
        self.faults_known = 0

    def kill(self) -> None:
        """End the process at once, as `kill -9` does, and wait for its end."""
        if self.pid is not None:
            os.kill(self.pid, signal.SIGKILL)
            self._reap()

    def _reap(self) -> int:
        """Wait until the process has ended. Return its exit code, or the negated number of the signal that ended it."""
        assert self.pid is not None
        return self._forget(os.waitpid(self.pid, 0)[1])

    def _forget(self, status: int) -> int:
        assert self.channel is not None
        self.channel.close()
        self.pid = None
        self.channel = None
        self.is_paused = False
        return os.waitstatus_to_exitcode(status)

    def _ended(self, exit_code: int) -> Failure:
        cause = exit_cause(self.node, 0, exit_code)
        return Failure(f"node {self.node_id} has ended: {cause} (its log: {self.node.log_file})")

    def pause(self) -> None:
        """Freeze the process with SIGSTOP, and wait until it has stopped. Raise Failure if it has ended instead."""
        assert self.pid is not None
        os.kill(self.pid, signal.SIGSTOP)
        _, status = os.waitpid(self.pid, os.WUNTRACED)
        if not os.WIFSTOPPED(status):
            raise self._ended(self._forget(status))
        self.is_paused = True

    def resume(self) -> None:
        """Let the process go on."""
        assert self.pid is not None
        os.kill(self.pid, signal.SIGCONT)
        self.is_paused = False

    def send(self, order: dict[str, Any], pipes: Sequence[int] = ()) -> None:
        """Send an order; `receive` waits for its answer."""
        assert self.channel is not None
        line = json.dumps(order).encode() + b"\n"
        try:
            sent = socket.send_fds(self.channel, [line], pipes) if pipes else 0
            if sent < len(line):
                self.channel.sendall(line[sent:])
        except (ConnectionError, TimeoutError):
            return  # `receive` says why the node has ended, or that it is silent

    def receive(self, timeout_s: float) -> None:
        """Wait for the answer to the last order; raises Failure if the node refuses it, is silent or has ended."""
        assert self.channel is not None
        self.channel.settimeout(timeout_s)
        try:
            with self.channel.makefile("rb") as answers:  # nothing follows an answer, so its buffer loses nothing
                answer = answers.readline()
        except TimeoutError:
            self.kill()  # a late answer would be taken for that of the next order
            raise Failure(
                f"node {self.node_id} did not respond within {timeout_s:.0f} s and was killed (its log: "
                f"{self.node.log_file})",
                ExitCode.UNAVAILABLE,
            ) from None
        except ConnectionResetError:
            answer = b""
        if not answer.endswith(b"\n"):
            raise self._ended(self._reap())
        if error := json.loads(answer).get("error"):
            raise Failure(error, ExitCode.USAGE)
