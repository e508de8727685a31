"""Runs `kraft work --http` as a process, and reads its checks, its metrics and its log."""

import contextlib
import re
import subprocess
import urllib.error
import urllib.request

from prometheus_client.parser import text_string_to_metric_families

from tests.cli.jobs.workers import KRAFT
from tests.waiting import wait_until

PORT = re.compile(r"/metrics at port (\d+)\n")


def values_in(text):
    families = text_string_to_metric_families(text)
    return {(sample.name, sample.labels.get("part")): sample.value for one in families for sample in one.samples}


class Watched:
    def __init__(self, process, log_file):
        self.process = process
        self._log_file = log_file

    @property
    def log(self):
        return self._log_file.read_text()

    def get(self, path):
        wait_until(lambda: PORT.search(self.log))
        assert self.process.poll() is None, self.log
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{PORT.search(self.log)[1]}{path}", timeout=30) as response:
                return response.status, response.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return error.code, error.read().decode()

    def wait_for(self, path, status, words=""):
        """Wait until a check responds in this way."""
        try:
            wait_until(lambda: (response := self.get(path))[0] == status and words in response[1], timeout_s=90)
        except AssertionError:
            raise AssertionError(f"{path} responds with {self.get(path)}, and the log is:\n{self.log}") from None

    def metric(self, name):
        return next((value for (found, _), value in values_in(self.get("/metrics")[1]).items() if found == name), None)


@contextlib.contextmanager
def watched(folder, *words, name="work", command=(KRAFT, "work", "--http", "0"), environment=None):
    log_file = folder / f"{name}.log"
    with (
        log_file.open("w") as errors,
        subprocess.Popen([*command, *words], cwd=folder, stderr=errors, env=environment) as process,
    ):
        try:
            yield Watched(process, log_file)
        finally:
            process.terminate()
