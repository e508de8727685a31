"""The process of the container image: `python -P -m kraft_bundle.container` runs a node, with `--health` it asks it.

It stands in for `apache/kafka`: `broker/configuration/from_kafka/container_settings.py` translates the environment, and
settings can be mounted as `/mnt/shared/config/server.properties`. The process is number 1 of its container, which the
kernel ends by SIGTERM only if it handles that signal.
"""

import os
import signal
import socket
import sys
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

from kraft_bundle import put_packages_first

if TYPE_CHECKING:
    from broker.configuration.config_values import Listener
    from broker.configuration.from_kafka.container_settings import ContainerSettings

MOUNTED_SETTINGS = Path("/mnt/shared/config/server.properties")
READY_LINE = "kraft: [KafkaServer id={}] started: Kafka Server started, Transitioning from RECOVERY to RUNNING"
"""Testcontainers and other tools wait for one of these texts of Kafka's log."""
HEALTH_TIMEOUT_S = 2.0


def main() -> None:
    """Run the node until SIGTERM, or ask the running one with `--health`; exits with 0 if it ended well or is ready."""
    signal.signal(signal.SIGTERM, _exit_at_once)  # the node replaces this when it starts
    put_packages_first()
    from broker.configuration.config_values import ConfigError  # noqa: PLC0415 - only importable now

    try:
        settings = _settings()
    except ConfigError as error:
        sys.exit(f"kraft: {error}")
    if sys.argv[1:] == ["--health"]:
        sys.exit(_health(settings.http_listener))
    _run(settings)


def _exit_at_once(number: int, _frame: object) -> NoReturn:
    sys.exit(128 + number)


def _settings() -> "ContainerSettings":
    from broker.configuration.config_file import read_config_file  # noqa: PLC0415 - as above
    from broker.configuration.from_kafka.container_settings import container_settings  # noqa: PLC0415 - as above

    in_file = read_config_file(MOUNTED_SETTINGS) if MOUNTED_SETTINGS.exists() else []
    return container_settings(os.environ, {setting.key: setting.value for setting in in_file}, socket.gethostname())


def _run(settings: "ContainerSettings") -> NoReturn:
    from kraft_bundle.node_imports import import_node, run_node  # noqa: PLC0415 - the health check does without

    if settings.announcement:
        sys.stderr.write(f"kraft: {settings.announcement}\n")
    import_node()
    os.environ.clear()
    os.environ.update(settings.environ)
    arguments = ["--format-directory", "--ready-line", READY_LINE.format(settings.node_id)]
    if MOUNTED_SETTINGS.exists():
        arguments += ["-c", str(MOUNTED_SETTINGS)]
    sys.exit(run_node(arguments))


def _health(at: "Listener") -> int:
    """0 if the node is in service, else 1; prints its reasons. No HTTP library, since this runs every few seconds."""
    request = f"GET /readyz HTTP/1.1\r\nHost: {at.host}\r\nConnection: close\r\n\r\n".encode()
    answer = b""
    try:
        with _connected(at.host, at.port, is_encrypted=at.tls) as connection:
            connection.sendall(request)
            while received := connection.recv(65536):
                answer += received
    except OSError as error:
        print(f"{at} does not respond: {error}")  # noqa: T201 - the result of the check
        return 1
    head, _, body = answer.partition(b"\r\n\r\n")
    print(body.decode(errors="replace"))  # noqa: T201 - as above
    return 0 if head.split(b" ", 2)[1:2] == [b"200"] else 1


def _connected(host: str, port: int, *, is_encrypted: bool) -> socket.socket:
    connection = socket.create_connection((host, port), timeout=HEALTH_TIMEOUT_S)
    if not is_encrypted:
        return connection
    import ssl  # noqa: PLC0415 - slow to import

    from runtime.tls.contexts import client_context  # noqa: PLC0415 - as above

    context = client_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE  # it reaches its own container only, and sends nothing secret
    return context.wrap_socket(connection)


if __name__ == "__main__":
    main()
