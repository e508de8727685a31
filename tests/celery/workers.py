"""Runs Celery's real workers for `shop.py`, whose tasks write what they do into a ledger."""

import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from tests.waiting import wait_until

OLDEST_CELERY = ("celery==5.4.0", "kombu==5.3.4")


class Shop:
    def __init__(self, app, folder, stack):
        self.app, self.folder, self._stack, self.environment = app, folder, stack, dict(os.environ)
        self.settings = {}
        shutil.copy(Path(__file__).with_name("shop.py"), folder)
        (folder / "ledger").touch()

    def start(self, *arguments, result_backend=None, **options):
        settings = {
            "CELERY_BROKER_URL": self.app.conf.broker_url,
            "CELERY_BROKER_TRANSPORT_OPTIONS": options,
            "CELERY_RESULT_BACKEND": result_backend,
        } | self.settings
        environment = self.environment | {"SHOP_SETTINGS": json.dumps(settings)}
        command = [sys.executable, "-m", "celery", "-A", "shop", "worker", "-c", "1", "-l", "debug", *arguments]
        with (self.folder / "log").open("a") as log:
            worker = subprocess.Popen(
                command, cwd=self.folder, env=environment, stdout=log, stderr=log, process_group=0
            )
        self._stack.callback(kill, worker)
        return worker

    def note(self, *arguments, **options):
        return self.app.send_task("note", arguments, **options)

    def ledger(self):
        return sorted((self.folder / "ledger").read_text().split())

    def log(self):
        return (self.folder / "log").read_text()

    def wait_for(self, *lines):
        wait_until(lambda: set(lines) <= set(self.ledger()), f"the ledger has {lines}")

    def wait_for_log(self, text, count=1):
        wait_until(lambda: self.log().count(text) >= count, f"the log has {text!r} {count} times")

    def count_at_gate(self):
        active = self.app.control.inspect(limit=1).active() or {}
        return sum("gate" in task["args"] for tasks in active.values() for task in tasks)

    def open_gate(self):
        (self.folder / "gate").touch()


def kill(worker):
    if worker.poll() is None:
        os.killpg(worker.pid, signal.SIGKILL)
        worker.wait()


def wait_until_finished(kraft, name):
    wait_until(lambda: kraft.api.get_share_group(name)["lag"] == 0)
