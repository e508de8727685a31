"""A node that the system does not let start says which file or limit is the cause, in one line."""

import subprocess
import sys

import pytest

from cli.local import formation

pytestmark = pytest.mark.regression

PROGRAM = """
import errno, fcntl, os, threading
real = {call}
def refusing(subject, *more):
    if isinstance(subject, threading.Thread):
        if subject.name.startswith("{name}"):
            raise RuntimeError("can't start new thread")
    elif os.readlink(f"/proc/self/fd/{{subject}}").endswith("{name}"):
        raise OSError(errno.{code}, os.strerror(errno.{code}))
    return real(subject, *more)
{call} = refusing
from kraft_bundle.server import main
main()
"""


@pytest.mark.parametrize(
    ("call", "name", "code"),
    [
        pytest.param("fcntl.flock", "node-1/metadata/lock", "ENOLCK", marks=pytest.mark.ci),
        ("fcntl.flock", "node-1/data/.lock", "ENOLCK"),
        ("os.fsync", "node-1/metadata", "EINVAL"),
        ("os.fdatasync", "node-1/metadata/journal.new", "EINVAL"),
        ("os.fsync", "node-1/data", "EINVAL"),
        ("os.fsync", "node-1/data/registration", "EIO"),
        ("threading.Thread.start", "metadata-quorum", "EAGAIN"),
        ("threading.Thread.start", "fdatasync", "EAGAIN"),
    ],
)
def test_the_last_line_names_the_cause(tmp_path, call, name, code):
    cluster = formation.plan(tmp_path, 1, any_port=True)
    formation.form(cluster, ())
    program = PROGRAM.format(call=call, name=name, code=code)
    command = [sys.executable, "-c", program, "-c", cluster.nodes[0].config_file]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    last_line = ended.stderr.splitlines()[-1]
    assert ended.returncode in {1, 2}
    assert last_line.startswith("kraft node: "), ended.stderr
    assert name in last_line
    assert "listener" not in last_line
    assert "Traceback" not in ended.stderr
