"""The backups and the mirror of a round, and the second cluster into which both are read back for the checker."""

import contextlib
import itertools
import random
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from tests.faults.everything import commands
from tests.faults.everything.advisor import RUNS_MAX, Advisor
from tests.faults.everything.commands import Result
from tests.faults.everything.evidence import TOPICS, Copy, Evidence, Logs
from tests.faults.everything.records import LogReader
from tests.faults.harness.cluster import KRAFT, Cluster
from tests.waiting import wait_until

PATTERN = "|".join(TOPICS)


class SecondCluster:
    """One node beside the round's cluster; `renew` replaces it by an empty one."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.cluster = self._form()

    def _form(self) -> Cluster:
        return Cluster(self._directory, 1, ["offsets.topic.num.partitions=1"])

    def renew(self) -> None:
        self.cluster.close()
        shutil.rmtree(self._directory)
        self.cluster = self._form()

    def run(self, *words: str) -> Result:
        return commands.run(self.cluster.servers, *words, journal=self._directory.parent / "operator.log")

    def read(self, prefix: str = "") -> Logs:
        reader = LogReader(self.cluster[1], prefix=prefix)
        wait_until(reader.read_on, f"the topics {prefix}{PATTERN} of the second cluster can be read")
        return reader.logs


class Backups:
    """`kraft backup URL` in its variants. A checkpoint whose command ended with 0 is a claim, which `verify` tests."""

    def __init__(self, folder: Path, advisor: Advisor, second: SecondCluster, evidence: Evidence) -> None:
        folder.mkdir()
        self._folders = (folder / str(number) for number in itertools.count())
        self._advisor = advisor
        self._second = second
        self._evidence = evidence
        self._claims: dict[int, float] = {}
        """By the number of the checkpoint, when its command began."""
        self.url = next(self._folders)

    def attempt(self, *options: str, at: str = "", may_be_interrupted: bool = False) -> Result:
        began_s, words = time.monotonic(), ("backup", str(self.url), "--format", "json", *options)
        result = self._advisor.run(*words, at=at, may_be_interrupted=may_be_interrupted)
        self._evidence.counts[f"backups that ended with {result.code if result.code >= 0 else 'a signal'}"] += 1
        if result.code == 0:
            self._claims[result.document["checkpoint"]] = began_s
        return result

    @property
    def newest(self) -> int:
        return max(self._claims)

    def attempt_while_restoring(self, topic: str) -> None:
        """If this backup has the topic and ends with 0, it must have all records of the one that is being restored."""
        began_s = self._claims[self.newest]
        if (result := self.attempt()).code == 0:
            self._claims[self.newest] = began_s
            if topic not in result.document["topics"]:
                del self._claims[self.newest]

    def complete(self, *options: str) -> Result:
        """Back up until that ends with 0; the first run may be interrupted."""
        results = [self.attempt(*options, may_be_interrupted=True)]
        while results[-1].code != 0:
            assert len(results) <= RUNS_MAX, f"a well cluster can't be backed up: {results[-1]}"
            self._advisor.wait(lambda: self._advisor.is_well, "the cluster is well")
            results.append(self.attempt(*options))
        return results[-1]

    def keep(self, count: int) -> None:
        """Run `--keep`, which may delete all claims but the newest ones."""
        spared = self.complete("--keep", str(count)).document["spared_checkpoints"]
        rows = self._second.run("restore", str(self.url), "--list", "--format", "json").document
        listed = {row["checkpoint"] for row in rows}
        # An interrupted run may have written a complete checkpoint, which counts among those that are kept.
        kept = [row["checkpoint"] for row in rows if row["is_complete"] and row["checkpoint"] not in spared]
        assert len(kept) <= count, f"--keep {count} has left the complete checkpoints {kept}"
        newest = self.newest
        self._claims = {number: at_s for number, at_s in self._claims.items() if number in listed or number == newest}

    def lose_a_file(self, chance: random.Random) -> None:
        """The earlier checkpoints may need it, so they are tested first. The next backup must be whole again."""
        self.verify()
        if files := sorted(self.url.glob("topics/*/*/*")):
            chance.choice(files).unlink()

    def begin_new_url(self) -> None:
        self.verify()
        self.url = next(self._folders)

    def verify(self) -> None:
        """Restore each claim into the second cluster, beside the mirror's topics."""
        while self._claims:
            number, began_s = self._claims.popitem()
            prefix, name = f"backup{self.url.name}-{number}-", f"checkpoint {number} of {self.url}"
            options = ("--checkpoint", str(number), "--topics", PATTERN, "--prefix", prefix, "-r", "1")
            result = self._second.run(
                "restore", str(self.url), *options, "-c", "min.insync.replicas=1", "--without-schedules"
            )
            logs, failure = (self._second.read(prefix), "") if result.code == 0 else ({}, str(result))
            self._evidence.copies.append(Copy("backup", name, began_s, logs, failure))
            self._evidence.counts["backups restored and compared"] += 1


class Mirror:
    """`kraft mirror` from the round's cluster to the second one, with groups and schemas."""

    def __init__(self, source: Cluster, second: SecondCluster, evidence: Evidence) -> None:
        self._source = source
        self._second = second
        self._evidence = evidence
        self._process: subprocess.Popen[bytes] | None = None
        self._steps_before = 0

    @property
    def _words(self) -> tuple[str, ...]:
        registry = f"http://{self._source[1].host}:{self._source[1].port}"
        return ("mirror", "--from", self._source.kafka_servers, "--topics", PATTERN, "--schemas", registry)

    def start(self) -> None:
        with (self._source.directory / "mirror.log").open("ab") as log:
            command = [str(KRAFT), "-b", self._second.cluster.servers, *self._words]
            self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    @contextlib.contextmanager
    def stopped(self) -> Iterator[None]:
        self.kill()
        yield
        self.start()

    def verify(self, since_s: float) -> None:
        """Bring the copy up to date; it must then have all that the source had served at `since_s`.

        After a destructive step the mirror may stop and say why, or leave alone the copies of a lost cluster. The
        operator then begins a new copy.
        """
        with self.stopped():
            result = self._second.run(*self._words, "--once", "--timeout", "15")
            has_stopped = result.code != 0 or "Skipped, since" in result.errors
            if has_stopped and len(self._evidence.steps) > self._steps_before:
                self._evidence.counts["mirrors that stopped after a destructive step, and were begun again"] += 1
                self._second.renew()
                self._steps_before = len(self._evidence.steps)
                result = self._second.run(*self._words, "--once", "--timeout", "15")
            logs, failure = (self._second.read(), "") if result.code == 0 else ({}, str(result))
            self._evidence.copies.append(Copy("mirror", "the mirror", since_s, logs, failure))
            self._evidence.counts["mirrors compared"] += 1
