"""Runs real log shippers with the guide's configurations, in which only the paths and the ports are changed."""

import contextlib
import re
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.faults.harness.clients.log_shippers import AccessLog
from tests.manual.blocks import PROJECT, blocks_of
from tests.programs import skip_without

GUIDE = PROJECT / "docs/guides/ship-logs.md"
CONFIG = "shipper.conf"
STOP_S = 60


@dataclass(frozen=True)
class Program:
    command: tuple[str, ...]
    """It runs in the shipper's folder, which has the file `CONFIG`."""
    config: str
    uses_kafka: bool = False
    is_packaged: bool = True
    """Whether `.ci/install` can get the program from Debian or conda-forge."""
    saves_waiting_lines: bool = True
    """Whether lines that wait for a node survive the program's restart. The guide names those that lose them."""

    @property
    def is_installed(self) -> bool:
        return shutil.which(self.command[0]) is not None


def _guide_file(name: str) -> str:
    (text,) = (block.text for block in blocks_of(GUIDE) if (block.mark, block.detail) == ("file", name))
    return text


def _with_kafka_output(name: str, http_output: str) -> str:
    """Return the guide's configuration with its Kafka output in place of the pattern `http_output`."""
    before, after = re.split(http_output, _guide_file(f"{name}.conf"), flags=re.DOTALL)
    return before + _guide_file(f"{name}-kafka.conf") + after


_SYSLOG_NG = (
    *("syslog-ng", "--foreground", "--stderr", "--no-caps", f"--cfgfile=./{CONFIG}"),
    *("--persist-file=./persist", "--pidfile=./pid", "--control=./control"),
)
_FLUENT_BIT = ("fluent-bit", "-c", CONFIG)
PROGRAMS = {
    "syslog-ng": Program(_SYSLOG_NG, _guide_file("syslog-ng.conf")),
    "syslog-ng over Kafka": Program(
        _SYSLOG_NG,
        _with_kafka_output("syslog-ng", r"destination kraft.*?\n};\n"),
        uses_kafka=True,
        saves_waiting_lines=False,
    ),
    "rsyslog": Program(("rsyslogd", "-n", "-iNONE", "-f", CONFIG), _guide_file("rsyslog.conf"), uses_kafka=True),
    "fluent-bit": Program(_FLUENT_BIT, _guide_file("fluent-bit.conf"), is_packaged=False),
    "fluent-bit over Kafka": Program(
        _FLUENT_BIT,
        _with_kafka_output("fluent-bit", r"\[OUTPUT\].*"),
        uses_kafka=True,
        is_packaged=False,
        saves_waiting_lines=False,
    ),
    "fluentd": Program(("fluentd", "--no-supervisor", "-c", CONFIG), _guide_file("fluentd.conf"), is_packaged=False),
    "telegraf": Program(
        ("telegraf", "--config", CONFIG), _guide_file("telegraf.conf"), is_packaged=False, saves_waiting_lines=False
    ),
}


def skip_unless_installed(program: Program) -> None:
    if not program.is_packaged and not program.is_installed:
        pytest.skip(f"not applicable: neither Debian nor conda-forge has {program.command[0]}")
    skip_without(program.command[0])


def _module_options(program: Program) -> list[str]:
    """Return the option with which an rsyslog that is only unpacked finds its modules."""
    root = Path(shutil.which(program.command[0])).resolve().parents[1]
    return [f"-M{folder}" for folder in root.glob("lib/*/rsyslog")] if program.command[0] == "rsyslogd" else []


@contextlib.contextmanager
def running_program(program: Program, log: AccessLog, port: int, kafka_port: int) -> Iterator[subprocess.Popen]:
    """Follow the log. A second run for the same log finds the files of the first."""
    skip_unless_installed(program)
    folder = log.path.with_suffix("")
    folder.mkdir(exist_ok=True)
    text = re.sub(r"/var/lib/[\w-]+", str(folder), program.config)
    text = text.replace("/var/log/nginx/access.log", str(log.path))
    text = re.sub(r"(?<=[: ])(8082|9092)\b", lambda found: str(port if found[1] == "8082" else kafka_port), text)
    (folder / CONFIG).write_text(text)
    command = [*program.command, *_module_options(program)]
    with (
        (folder / "output").open("ab") as output,
        subprocess.Popen(command, cwd=folder, stdout=output, stderr=output) as process,
    ):
        try:
            yield process
        finally:
            process.kill()
