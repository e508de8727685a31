"""A group of Python consumers that join, leave and are killed, while a writer numbers the records of each key (G5)."""

import contextlib
import itertools
import json
import random
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import kraft_log
from tests.faults.harness.checkers.checker import Violation
from tests.faults.harness.checkers.key_order import KILLED, Handling, MemberFailure, Span, check_key_order
from tests.faults.harness.clients.client_threads import ClientThreads
from tests.faults.harness.clients.group_member import STYLES
from tests.faults.harness.cluster import HEALED_S, Deadline, Node

PROJECT = Path(__file__).parents[4]
KEYS = 12
WRITE_PAUSE_S = 0.05
WRITE_TIMEOUT_S = 10.0
MEMBERS_MAX = 3
CHANGE_PAUSE_S = (2.0, 6.0)
KILLED_SHARE = 0.25
"""The share of the members that are killed. The others leave in an orderly way."""


class GroupMembers(ClientThreads):
    """The writer and the members of one round. Each member is a process of `group_member.py`."""

    partitions = 4

    def __init__(self, nodes: Sequence[Node], source: str, chance: random.Random, directory: Path) -> None:
        super().__init__(chance)
        self.topic = f"{source}-keys"
        self.path = directory / f"{self.topic}.jsonl"
        self.counts = Counter[str]()
        self._nodes = nodes
        self._written = Counter[str]()
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self._killed: set[str] = set()

    @property
    def _servers(self) -> str:
        return ",".join(f"{node.host}:{node.port}" for node in self._nodes)

    def start(self) -> None:
        self.path.write_bytes(b"")
        self._begin(self._write_keys, 1)
        self._begin(self._change_members, 1)

    def abandon(self) -> None:
        super().abandon()
        for name, process in list(self._processes.items()):
            self._ask_to_leave(name)
            process.kill()
            process.wait()

    def _write_keys(self, _: str, chance: random.Random) -> None:
        names = (f"key-{number}" for number in itertools.count())
        keys = list(itertools.islice(names, KEYS))
        with kraft_log.Client(self._servers, timeout_s=WRITE_TIMEOUT_S) as kraft:
            while not self._stopping.wait(WRITE_PAUSE_S):
                key = keys[index := chance.randrange(KEYS)]
                try:
                    kraft.send(self.topic, [key, self._written[key]], key=key)
                except kraft_log.OutcomeUnknown:
                    keys[index] = next(names)  # the next number of this key would be uncertain
                except kraft_log.KraftError:
                    continue
                else:
                    self._written[key] += 1

    def _change_members(self, _: str, chance: random.Random) -> None:
        members: list[str] = []
        styles = itertools.cycle(chance.sample(STYLES, len(STYLES)))
        while not self._stopping.wait(chance.uniform(*CHANGE_PAUSE_S) if members else 0):
            if len(members) < chance.choice((2, MEMBERS_MAX)):
                members.append(self._start_member(next(styles), chance.randrange(2**32)))
            elif chance.random() < KILLED_SHARE:
                self._kill(members.pop(chance.randrange(len(members))))
            else:
                self._ask_to_leave(members.pop(chance.randrange(len(members))))
                self.counts["Python consumers that left"] += 1

    def _start_member(self, style: str, seed: int) -> str:
        name = f"{style}-{len(self._processes)}"
        program = "tests.faults.harness.clients.group_member"
        command = [sys.executable, "-m", program, self._servers, self.topic, style, name]
        # In its own session, a member does not get the Ctrl-C that is meant for the campaign.
        self._processes[name] = subprocess.Popen(
            [*command, str(self.path), str(seed)], cwd=PROJECT, stdin=subprocess.PIPE, start_new_session=True
        )
        self.counts["Python consumers that joined"] += 1
        return name

    def _ask_to_leave(self, name: str) -> None:
        stdin = self._processes[name].stdin
        assert stdin is not None
        stdin.close()

    def _kill(self, name: str) -> None:
        self._killed.add(name)
        self._processes[name].kill()
        self._processes[name].wait()
        with self.path.open("a") as file:
            file.write(json.dumps({"member": name, "at_s": time.monotonic(), "failure": KILLED}) + "\n")
        self.counts["Python consumers that were killed"] += 1

    def judge(self, faults: Sequence[Span]) -> list[Violation]:
        """Stop the writer, let the members catch up and leave, and check what they did. The cluster must be well."""
        self.stop()

        def has_caught_up() -> bool:
            done = {(one.key, one.number) for one in self._read()[0]}
            return all((key, count - 1) in done for key, count in self._written.items())

        with contextlib.suppress(AssertionError):  # the checker names the keys that are behind
            Deadline(3 * HEALED_S).wait_until(has_caught_up, f"the group has read {self.topic}")
        for name in self._processes:
            self._ask_to_leave(name)
        codes = {name: process.wait(HEALED_S) for name, process in self._processes.items() if name not in self._killed}
        found = [("member-crashed", f"{name} has ended with {code}") for name, code in codes.items() if code]
        handlings, failures = self._read()
        found += check_key_order(handlings, failures, faults, self._written)
        distinct_count = len({(one.key, one.number) for one in handlings})
        self.counts["keyed records"] += distinct_count
        self.counts["keyed records that came again"] += len(handlings) - distinct_count
        return [Violation(name, self.topic, what) for name, what in found]

    def _read(self) -> tuple[list[Handling], list[MemberFailure]]:
        # The last piece is empty, or is a line that a member is still writing.
        lines = [json.loads(line) for line in self.path.read_bytes().split(b"\n")[:-1]]
        handlings = [
            Handling(line["member"], key, number, line["began_s"], line["at_s"])
            for line in lines
            for key, number in line.get("records", ())
        ]
        return handlings, [
            MemberFailure(one["member"], one["at_s"], one["failure"]) for one in lines if "failure" in one
        ]
