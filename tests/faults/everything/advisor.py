"""The operator, who reads health during every wait, and runs the very commands that it advises (H3).

A command is run only if the condition that health states for it holds. One that is not in `CONDITIONS` has
none, so new advice is checked without a change here.
"""

import contextlib
import random
import re
import shlex
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

from tests.faults.everything import commands
from tests.faults.everything.commands import Interruption, Result
from tests.faults.everything.evidence import Evidence, Step, UselessAdvice, Wait
from tests.faults.harness.clients.client import DoubtfulError, NotSentError
from tests.faults.harness.cluster import Cluster, Node
from tests.faults.operator.advice import ADVICE_DELAY_S, MOVES_METADATA, Operator, reasons_of
from tests.faults.operator.backups import stop

WAIT_S = 120.0
POLL_INTERVAL_S = 1.0
EFFECT_S = 12.0
"""How long health may go on advising a command that has run; a node checks the store every 10 s."""
RUNS_MAX = 3
"""A command may fail while a node starts, so it is useless only if its advice outlasts this many runs."""
INTERRUPTED_SHARE = 0.4
REFUSED = 4
"""The exit code of a command that has changed nothing, because it conflicts with the cluster's state."""
AFTERMATH_S = 5.0
"""How long the cluster may go on with the request of a command that was interrupted."""

COMMAND = re.compile(r"`(kraft [^`]+)`")
ONLY_SHOWS = re.compile(r"^kraft (status|log |partition repair( [^-]\S*)?$|\w+ (list|describe))")
DESTRUCTIVE = re.compile(
    r"quorum recover(?!.*--dry-run)|--unclean|transaction abort|topic delete"
    r"|restore .*--take-over(?! --after-rehearsal)"
)
DELETION = re.compile(r"`kraft topic delete ([^`]+)`")
OPEN_TRANSACTION = "has it as aborted"
RESTART = "Restart the node"
CONDITIONS = (
    ("quorum recover", "a majority of the voters is", "nodes are lost"),
    ("--take-over", "enough replicas are in sync", "never: health leaves these words out when it is so"),
    ("--after-rehearsal", "", "a rehearsal took the store"),
    ("topic trim", "", "records are lost in the store"),
)
"""A part of a command, words of its reason, and the fact that must then be in `Advisor.facts`."""


class Advisor(Operator):
    """The recipes say in `facts` and `down` what only the operator can know."""

    def __init__(self, cluster: Cluster, evidence: Evidence, chance: random.Random, say: Callable[[str], None]) -> None:
        super().__init__(cluster)
        self.facts: set[str] = set()
        self.down: set[Node] = set()
        """The nodes that a recipe has stopped or lost. Any other node that ends must say what helps."""
        self.journal = cluster.directory / "operator.log"
        self.reasons: dict[Node, list[str]] = {}
        """What each running node said at the last poll."""
        self.delete_topics: Callable[..., None] = lambda *topics: None
        """The round sets this, since it knows what a deletion removes."""
        self._evidence = evidence
        self._chance = chance
        self._say = say
        self._due_s: dict[str, float] = {}
        self._runs = Counter[str]()
        self._answers: dict[str, Result] = {}

    @property
    def running(self) -> list[Node]:
        return [node for node in self._cluster.nodes.values() if node not in self.down]

    @property
    def is_well(self) -> bool:
        return not any(self.reasons.values())

    def notices(self) -> tuple[str, ...]:
        notices = set()
        for node in self.running:
            with contextlib.suppress(NotSentError, DoubtfulError), node.client() as client:
                notices.update(client.get("/v3/clusters/-/health").json().get("notices", ()))
        return tuple(sorted(notices))

    # --- commands -----------------------------------------------------------------------------------------------------

    def run(self, *words: str, at: str = "", may_be_interrupted: bool = False) -> Result:
        """Run `kraft`, by default for all running nodes; a destructive command becomes a step of the evidence."""
        is_hit: list[bool] = []

        def strike(process: subprocess.Popen[str]) -> None:
            is_hit.append(True)
            self._interrupt(process)

        is_drawn = may_be_interrupted and self._chance.random() < INTERRUPTED_SHARE
        interruption = Interruption(0.01 * 100 ** self._chance.random(), strike) if is_drawn else None
        servers, began_s = at or ",".join(f"{node.host}:{node.port}" for node in self.running), time.monotonic()
        if words[:2] == ("log", "dirs"):  # it reads folders, and refuses an address
            servers = ""
        result = commands.run(servers, *words, journal=self.journal, interruption=interruption)
        if DESTRUCTIVE.search(line := " ".join(words)) and (is_hit or result.code != REFUSED):
            ended_s = time.monotonic() + AFTERMATH_S * bool(is_hit and result.code != 0)
            may_reuse_ids = "--unclean" in words or "--without-schemas" in words
            self._evidence.steps.append(Step(line, began_s, ended_s, may_reuse_ids))
        return result

    def complete(self, *words: str, may_be_interrupted: bool = False, was_interrupted: bool = False) -> Result:
        """Repeat the command of a recipe until it is done, as the manual says after an interruption."""
        results = [self.run(*words, may_be_interrupted=may_be_interrupted)]
        while not results[-1].is_done:
            # A command that was killed after its last request has done its work, and may refuse to do it again.
            if (was_interrupted or (may_be_interrupted and len(results) > 1)) and results[-1].code == REFUSED:
                break
            assert len(results) <= RUNS_MAX, f"kraft {' '.join(words)}: {results[-1]}"
            self.wait(lambda: all(node.is_ready() for node in self.running), "the nodes are ready", postpones="restore")
            results.append(self.run(*words))
        return results[-1]

    def take_over(self, store: Path) -> None:
        """Take the store over without any advice from health, and follow the way out that a refusal names."""
        self._evidence.counts["take-overs that only the manual advises"] += 1
        words = ["restore", str(store), "--take-over"]
        result = self.run(*words)
        if result.code == REFUSED:
            result = self._follow_refusal(words, result, at="")
        assert result.is_done, f"kraft {' '.join(words)}: {result}"

    def _interrupt(self, process: subprocess.Popen[str]) -> None:
        """The operator's terminal dies, or one of the machines restarts."""
        victim = self._chance.choice(self.running) if self._chance.random() < 0.4 else None
        self._say(f"  {'the command' if victim is None else f'node {victim.node_id}'} is killed meanwhile")
        self._evidence.counts["commands killed" if victim is None else "nodes killed during a command"] += 1
        if victim is None:
            process.kill()
        else:
            victim.kill()
            victim.start()

    # --- waits --------------------------------------------------------------------------------------------------------

    def wait(self, condition: Callable[[], object], what: str, *, postpones: str = "") -> None:
        """Follow the advice until the condition holds, except for commands that contain `postpones`."""
        assert self._wait(condition, postpones, []), f"after {WAIT_S:g} s still not: {what}; {self._said()}"

    def wait_for_service(self, condition: Callable[[], object], what: str) -> None:
        """Wait for something that the cluster owes to a client, and note what health says meanwhile (H2)."""
        began_s, well_at_s = time.monotonic(), list[float]()
        is_served = self._wait(condition, "", well_at_s)
        self._evidence.waits.append(Wait(what, began_s, tuple(well_at_s)))
        assert is_served, f"after {WAIT_S:g} s still not: {what}; {self._said()}"

    def give_time(self, condition: Callable[[], object]) -> None:
        """Wait as long as for anything else, and leave it to the checker if the condition never holds."""
        self._wait(condition, "", [])

    def _said(self) -> str:
        return f"health says { {node.node_id: reasons for node, reasons in self.reasons.items()} }"

    def _wait(self, condition: Callable[[], object], postpones: str, well_at_s: list[float]) -> bool:
        deadline_s = time.monotonic() + WAIT_S
        while True:
            self._poll()
            if condition():
                return True
            if self.is_well:
                well_at_s.append(time.monotonic())
            if time.monotonic() > deadline_s:
                return False
            self._follow_advice(postpones)
            time.sleep(POLL_INTERVAL_S)  # sleeps: the state of other processes

    def _poll(self) -> None:
        for node in self.running:
            if not node.is_running():
                self._start_as_advised(node)
        before, self.reasons = self.reasons, {node: reasons_of(node) for node in self.running}
        with self.journal.open("a") as lines:
            for node, reasons in self.reasons.items():
                if reasons != before.get(node):
                    lines.write(f"{time.strftime('%H:%M:%S')} node {node.node_id}: {reasons or 'well'}\n")

    # --- advice -------------------------------------------------------------------------------------------------------

    def _advice(self) -> Iterator[tuple[str, Node, str]]:
        """Of each reason the first command whose condition holds, with the node and the reason."""
        for node, reasons in self.reasons.items():
            for reason in reasons:
                usable = (command for command in COMMAND.findall(reason) if self._is_usable(command, reason))
                if command := next(usable, None):
                    yield command, node, reason

    def _is_usable(self, command: str, reason: str) -> bool:
        stated = [fact for part, words, fact in CONDITIONS if part in command and words in reason]
        return not ONLY_SHOWS.search(command) and self.facts.issuperset(stated)

    def _follow_advice(self, postpones: str) -> None:
        if ["no answer"] in self.reasons.values():  # the manual says to start every node first
            return
        standing = {command: (node, reason) for command, node, reason in reversed([*self._advice()])}
        now_s = time.monotonic()
        self._due_s = {command: self._due_s.get(command, now_s + ADVICE_DELAY_S) for command in standing}
        self._runs = Counter({command: self._runs[command] for command in standing})
        for command, (node, reason) in standing.items():
            if self._due_s[command] <= now_s and not (postpones and postpones in command):
                self._obey(command, node, reason)
                return
        for node, reasons in self.reasons.items():
            text = " ".join(reasons)
            if not standing and MOVES_METADATA.search(text) and self._has_stood(f"move {node.node_id}"):
                self._say(f"  health advises to move the metadata of node {node.node_id} away")
                stop(node)
                self._format(node, moves_metadata=True)
            elif RESTART in text and self._has_stood(f"restart {node.node_id}"):
                self._say(f"  health advises to restart node {node.node_id}")
                self._evidence.counts["advice: restart the node"] += 1
                stop(node)
                node.start()

    def _follow_refusal(self, words: list[str], refusal: Result, at: str) -> Result:
        """A take-over refuses to give anything up unasked. It helps all the same if the way out that it names does."""
        deadline_s = time.monotonic() + WAIT_S
        while OPEN_TRANSACTION in refusal.errors and time.monotonic() < deadline_s:
            time.sleep(POLL_INTERVAL_S)  # sleeps: the transaction's timeout
            refusal = self.run(*words, at=at)
        deleted = set()
        while (deletion := DELETION.search(refusal.errors)) and deletion[1] not in deleted:
            deleted.add(deletion[1])
            self._say(f"  it refuses, and advises {deletion[0]}")
            self._evidence.counts["refusals that advise: kraft topic delete"] += 1
            self.delete_topics(*deletion[1].split())
            refusal = self.run(*words, at=at)
        # The second concerns a queue whose workers keep running, as they do in a round (S37).
        for option, sign in (
            ("--without-schemas", "--without-schemas"),
            ("--allow-expiry", "old jobs of these queues"),
        ):
            if refusal.code == REFUSED and sign in refusal.errors:
                self._say(f"  it refuses, and advises {option}")
                self._evidence.counts[f"refusals that advise: {option}"] += 1
                words = [*words, option]
                refusal = self.run(*words, at=at)
        return refusal

    def _obey(self, command: str, node: Node, reason: str) -> None:
        if self._runs[command] == RUNS_MAX:
            self._evidence.advice.append(UselessAdvice(command, reason, str(self._answers[command])))
            raise AssertionError(f"no advice helps; {self._said()}")
        self._say(f"  health advises {command}")
        at, words = f"{node.host}:{node.port}", shlex.split(command)[1:]
        self._evidence.counts[f"advice: kraft {' '.join(word for word in words if re.fullmatch('[a-z-]+', word))}"] += 1
        is_first = command not in self._answers
        result = self.run(*words, at=at, may_be_interrupted=is_first and "--dry-run" not in words)
        if "--dry-run" in words and (line := re.search(r"To recover: (kraft .*)", result.output)):
            result = self.run(*shlex.split(line[1])[1:], at=at, may_be_interrupted=is_first)
        if result.code == REFUSED:
            result = self._follow_refusal(words, result, at)
        self._answers[command] = result
        self._runs[command] += result.code >= 0
        self._due_s[command] = time.monotonic() + (EFFECT_S if result.code == 0 else ADVICE_DELAY_S)
