"""Types a page of the manual from top to bottom, as a newcomer does: `python -m tests.manual.newcomer PAGE`.

The page runs in an empty folder and in namespaces of its own. The network namespace lets it use the default ports
beside other tests, and the process namespace ends every node and worker that the page leaves running.
"""

import fcntl
import importlib.util
import os
import shutil
import socket
import struct
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from tests.manual.blocks import PROJECT, RUNNABLE_LANGUAGES, Block, blocks_of, missing_lines
from tests.node_bugs import inherited_variables

NAMESPACES = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
PYTHON_VARIABLE = "KRAFT_TEST_PAGE_PYTHON"
"""The variable that names another interpreter for the Python blocks, such as one that has only the client."""
IMITATION_VARIABLE = "KRAFT_TEST_PAGE_IMITATION"
"""The variable that names a folder whose `sitecustomize.py` makes the page's programs find another system."""
BLOCK_DEADLINE_S = 120
OUTPUT_DEADLINE_S = 30
_SIOCSIFFLAGS, _IFF_UP = 0x8914, 1


class PageError(Exception):
    """A block did not do what its page says."""


@dataclass
class Run:
    """A block that has been started."""

    block: Block
    process: subprocess.Popen
    streams: tuple[Path, Path]
    """The files for stdout and stderr. In one file, a thread's message could split a line of an unbuffered `print`."""

    def printed(self) -> str:
        return "\n".join(stream.read_text(errors="replace") for stream in self.streams)

    def error(self, problem: str) -> PageError:
        printed = self.printed()[-3000:]
        return PageError(f"line {self.block.line}: {problem}\n\n{self.block.text}\nIt printed:\n\n{printed}")


class Terminal:
    """Runs blocks so that the variables and the working directory of one block hold in the next."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._saved = folder / "environment"
        work = folder / "work"
        work.mkdir()
        for name in (".venv", "docs", "examples"):  # what the pages use of a clone
            (work / name).symlink_to(PROJECT / name)
        # A script finds its checkout by the path under which it is called, so a link would mislead it.
        (work / "scripts").mkdir()
        for name in ("cluster", "demo"):
            (work / "scripts" / name).write_text(f'#!/bin/sh\nexec "{PROJECT}/scripts/{name}" "$@"\n')
            (work / "scripts" / name).chmod(0o755)
        # curl exits with 0 after any answer, also after an error.
        (folder / ".curlrc").write_text("fail-with-body\nsilent\nshow-error\n")
        self._environment = {
            "PATH": search_path(),
            "HOME": str(folder),
            "PWD": str(work),
            "LANG": "C.UTF-8",
            "PYTHONUNBUFFERED": "1",
            **inherited_variables(),
        }
        if imitation := os.environ.get(IMITATION_VARIABLE):
            self._environment |= {"PYTHONPATH": imitation, "KRAFT_TEST_FULL_SYNCS": os.environ["KRAFT_TEST_FULL_SYNCS"]}
            # The real script unsets PYTHONPATH, and would start the nodes without the imitation.
            (work / "scripts/cluster").write_text('#!/bin/sh\nexec kraft "$@"\n')

    def save(self, block: Block) -> None:
        file = Path(self._environment["PWD"], block.detail)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(block.text)

    def start(self, block: Block) -> Run:
        if block.language == "python":
            command = [os.environ.get(PYTHON_VARIABLE, sys.executable), "-c", block.text]
        else:
            save = "" if block.mark == "keeps running" else f"env -0 > {self._saved}"
            command = ["bash", "-ae", "-o", "pipefail", "-c", f"{block.text}\n[ $? = 0 ]\n{save}"]
        streams = (self._folder / f"{block.line}.out", self._folder / f"{block.line}.err")
        with streams[0].open("ab") as output, streams[1].open("ab") as errors:
            process = subprocess.Popen(
                command,
                cwd=self._environment["PWD"],
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=errors,
            )
        return Run(block, process, streams)

    def finish(self, run: Run) -> None:
        try:
            code = run.process.wait(BLOCK_DEADLINE_S)
        except subprocess.TimeoutExpired:
            raise run.error(f"the block did not end within {BLOCK_DEADLINE_S} s") from None
        if (code != 0) != (run.block.mark == "fails"):
            raise run.error(f"the block ended with exit code {code}")
        if self._saved.exists():
            self._environment = dict(entry.split("=", 1) for entry in self._saved.read_text().split("\0") if entry)


def search_path() -> str:
    """Return the PATH of a page's commands, which begins with the programs of this virtual environment."""
    return f"{Path(sys.executable).parent}:{os.environ['PATH']}"


def is_installed(name: str) -> bool:
    return bool(shutil.which(name, path=search_path()) or (name.isidentifier() and importlib.util.find_spec(name)))


def check_output(run: Run, shown: Block) -> None:
    """Wait until the block has printed what the page shows, or has ended without printing it."""
    deadline = time.monotonic() + OUTPUT_DEADLINE_S
    while True:
        has_ended = run.process.poll() is not None
        missing = missing_lines(shown, run.printed())
        if not missing:
            return
        if has_ended or time.monotonic() > deadline:
            raise run.error(f"the page shows lines that the block did not print: {missing}")
        time.sleep(0.05)  # sleeps: the block writes to a file


def follow(page: Path, terminal: Terminal) -> None:
    background: list[Run] = []
    later_outputs: list[tuple[Run, Block]] = []
    last: Run | None = None
    for block in blocks_of(page):
        if block.mark == "file":
            terminal.save(block)
        elif block.mark.startswith("output"):
            if last in background:
                later_outputs.append((last, block))  # later blocks may be the cause of this output
            elif last is not None:
                check_output(last, block)
        elif block.mark == "needs" or (block.mark == "with" and not all(map(is_installed, block.detail.split(", ")))):
            last = None
        elif block.language in RUNNABLE_LANGUAGES:
            last = terminal.start(block)
            if block.mark == "keeps running":
                background.append(last)
            else:
                terminal.finish(last)
    for run, shown in later_outputs:
        check_output(run, shown)
    for run in background:
        if run.process.poll():
            raise run.error(f"the block ended with exit code {run.process.returncode}")


def main(page: Path) -> int:
    if os.getpid() != 1:
        with tempfile.TemporaryDirectory(prefix="kraft-manual-") as folder:
            return subprocess.call([*NAMESPACES, sys.executable, "-m", __spec__.name, page, folder], cwd=PROJECT)
    # The first process of a namespace inherits all orphans. It has to collect them, or stopped nodes would seem alive.
    if child := os.fork():
        while (ended := os.wait())[0] != child:
            pass
        return os.waitstatus_to_exitcode(ended[1])
    with socket.socket() as probe:
        fcntl.ioctl(probe, _SIOCSIFFLAGS, struct.pack("16sH14x", b"lo", _IFF_UP))
    try:
        follow(page, Terminal(Path(sys.argv[2])))
    except PageError as error:
        sys.stderr.write(f"{page.name}, {error}\n")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]).resolve()))
