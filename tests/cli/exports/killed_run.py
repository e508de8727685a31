"""`python -m tests.cli.exports.killed_run N ARGUMENTS` runs `kraft`, and kills it with SIGKILL before its step N."""

import itertools
import os
import signal
import sys

from archive.s3_store import S3Store
from cli.main import run
from cli.records.consuming import drained_group
from cli.records.exporting import export

STEPS = itertools.count(1)
CHANGES_OF_A_FOLDER = {"os.link", "os.rename", "os.remove"}


def step():
    if next(STEPS) == int(sys.argv[1]):
        os.kill(os.getpid(), signal.SIGKILL)


def after_a_step(method, is_step=lambda *_: True):
    def call(self, *arguments, **keywords):
        if is_step(*arguments):
            step()
        return method(self, *arguments, **keywords)

    return call


def on_audit(event, arguments):
    if event in CHANGES_OF_A_FOLDER and "_kraft" in str(arguments[0]) and os.path.exists(arguments[0]):  # noqa: PTH110 - any type
        step()


if __name__ == "__main__":
    drained_group.LOCK_TIMEOUT_S = 1
    export.STEP_S = 0
    sys.addaudithook(on_audit)
    S3Store._request = after_a_step(S3Store._request, lambda verb, *_: verb not in ("read", "list"))
    drained_group.DrainedGroup.commit = after_a_step(drained_group.DrainedGroup.commit)
    sys.exit(run(sys.argv[2:]))
