"""A Java application in a process of its own, and the settings of Kafka Connect."""

import json
import subprocess
import urllib.error
import urllib.request
from pathlib import Path
from typing import Self

from tests.clients.installation import environment_of

CONNECT = "org.apache.kafka.connect.cli.ConnectDistributed"
CONNECT_TOPICS = {kind: f"connect-{kind}" for kind in ("config", "offset", "status")}
FILE_STREAM = "org.apache.kafka.connect.file.FileStream"
STRINGS = "org.apache.kafka.connect.storage.StringConverter"


class Application:
    """Runs within its `with` block; its argument is a file with the `settings`."""

    def __init__(self, command: list[str], folder: Path, settings: dict[str, object]) -> None:
        properties = folder / "application.properties"
        properties.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        self._command = [*command, str(properties)]
        self._log_file = folder / "application.log"

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def start(self) -> None:
        with self._log_file.open("ab") as log:
            self._process = subprocess.Popen(self._command, stdout=log, stderr=log, env=environment_of("java"))

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    def log(self) -> str:
        return self._log_file.read_text(errors="replace")


def connect_settings(port: int, *, replicas: int) -> dict[str, object]:
    """Those of a worker that serves its HTTP API on this port."""
    return {
        "group.id": "workers",
        "listeners": f"http://127.0.0.1:{port}",
        "key.converter": STRINGS,
        "value.converter": STRINGS,
        "plugin.discovery": "service_load",
        **{f"{kind}.storage.topic": name for kind, name in CONNECT_TOPICS.items()},
        **{f"{kind}.storage.replication.factor": replicas for kind in CONNECT_TOPICS},
    }


def put_connector(port: int, name: str, config: dict[str, str]) -> bool:
    """Whether the worker took it; it does not while it starts."""
    url, headers = f"http://127.0.0.1:{port}/connectors/{name}/config", {"Content-Type": "application/json"}
    request = urllib.request.Request(url, json.dumps(config).encode(), headers, method="PUT")
    try:
        with urllib.request.urlopen(request, timeout=60):
            return True
    except urllib.error.HTTPError as error:
        error.close()
        return False
    except OSError:
        return False
