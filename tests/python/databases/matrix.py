"""The supported set-ups, and what they need. A test over all of them calls `run_suite` for each item of `SET_UPS`."""

import contextlib
import functools
import os
import shutil
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from scripts.bench.postgres import USER
from tests.python.databases.set_ups import SCHEMES, SetUp
from tests.waiting import wait_until

PROJECT = Path(__file__).resolve().parents[3]
_PROGRAM = "import sys; from tests.python.databases.set_ups import main; sys.exit(main(*sys.argv[1:]))"
_IN_CI = (
    SetUp("sqlalchemy", "sqlite", "session"),
    SetUp("sqlalchemy", "psycopg2", "scoped"),
    SetUp("sqlalchemy", "asyncpg", "session"),
    SetUp("django", "psycopg", "connection"),
)
_ALL = (
    *(
        SetUp(library, driver, tx)
        for library in ("sqlalchemy", "sqlalchemy2.0")
        for driver in SCHEMES
        for tx in ("session", "scoped", "connection")
    ),
    *(SetUp("django", driver, "connection") for driver in ("sqlite", "psycopg", "psycopg2")),
    *(SetUp("sqlalchemy", driver, "session", "pgbouncer") for driver in ("psycopg", "psycopg2", "asyncpg")),
    SetUp("django", "psycopg", "connection", "pgbouncer"),
)
SET_UPS = [
    pytest.param(set_up, id="-".join(set_up), marks=pytest.mark.ci if set_up in _IN_CI else pytest.mark.regression)
    for set_up in _ALL
]


def run_suite(suite_name, set_up, request):
    """Run the suite of this module in an empty database. The test's folder must have the fixture `postgres_engine`."""
    pytest.importorskip(set_up.library.removesuffix("2.0"))
    pytest.importorskip({"sqlite": "sqlite3", "psycopg_async": "psycopg"}.get(set_up.driver, set_up.driver))
    environment = dict(os.environ)
    if set_up.library == "sqlalchemy2.0":
        environment["PYTHONPATH"] = str(_older_sqlalchemy(request.getfixturevalue("tmp_path_factory").getbasetemp()))
    with contextlib.ExitStack() as stack:
        if set_up.is_sqlite:
            address = request.getfixturevalue("tmp_path") / "app.db"
        else:
            address = request.getfixturevalue("postgres_engine").url.port
        if set_up.route == "pgbouncer":
            address = stack.enter_context(_pgbouncer(address))
        servers = request.getfixturevalue("kraft_cluster").http_servers
        arguments = [suite_name, "-".join(set_up), servers, str(address)]
        command = [sys.executable, "-c", _PROGRAM, *arguments]
        ended = subprocess.run(command, cwd=PROJECT, env=environment, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stderr


@functools.cache
def _older_sqlalchemy(temporary_folder):
    folder = temporary_folder / "older-sqlalchemy"
    command = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--target", folder, "sqlalchemy~=2.0.0"]
    subprocess.run(command, check=True)
    return folder


@contextlib.contextmanager
def _pgbouncer(server_port):
    """Run PgBouncer in transaction mode, and yield its port."""
    if (program := shutil.which("pgbouncer")) is None:
        pytest.skip("needs the program pgbouncer")
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with tempfile.NamedTemporaryFile("w", suffix=".ini") as settings:
        settings.write(
            f"[databases]\npostgres = host=127.0.0.1 port={server_port} user=kraft\n[pgbouncer]\nauth_type = any\n"
            f"listen_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\npool_mode = transaction\n"
        )
        settings.flush()
        Path(settings.name).chmod(0o644)
        with subprocess.Popen([program, "-q", *(["-u", USER] if USER else []), settings.name]) as process:
            try:
                wait_until(is_listening)
                yield port
            finally:
                process.kill()
