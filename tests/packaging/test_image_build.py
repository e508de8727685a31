"""Builds the container image with buildah, which needs no container engine, and writes and reads a record in it.

The base stands in for `python:3.13-slim`, so that the test needs no registry of images: it is a minimal Debian from
debootstrap with that Python. The test needs root, Debian's packages and an index of Python's packages.
"""

import os
import shutil
import ssl
import subprocess
from pathlib import Path

import pytest

from tests.machines.namespaces import OWN, why_not
from tests.packaging.wheels import PROJECT
from tests.programs import skip_without

DEBIAN_WITH_THAT_PYTHON = "trixie"
PYTHON = "/usr/local/python"
IN_THE_IMAGE = """
set -e
/etc/kafka/docker/run >/tmp/node.log 2>&1 &
for attempt in $(seq 240); do /etc/kafka/docker/launch --health 2>/dev/null && break; sleep 0.5; done
kraft topic create orders
kraft produce orders 'a record'
kraft consume orders --from-beginning -n 1
kraft --version
id -u
kill $!
wait $!
"""


def run(*command) -> str:
    ended = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert ended.returncode == 0, (ended.stdout + ended.stderr)[-5000:]
    return ended.stdout.strip()


def make_base(buildah: tuple[str, ...], root: Path) -> None:
    packages = "--include=python3-venv,python3-dev,ca-certificates"
    run("unshare", "--mount", "debootstrap", "--variant=minbase", packages, DEBIAN_WITH_THAT_PYTHON, root)
    run("chroot", root, "/usr/bin/python3.13", "-m", "venv", PYTHON)
    # The build trusts the authorities that this machine trusts, because a proxy may lie between it and the index.
    shutil.copy(ssl.get_default_verify_paths().cafile, root / "etc/trusted.pem")
    container = run(*buildah, "from", "scratch")
    run(*buildah, "add", container, root, "/")
    path = f"PATH={PYTHON}/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    run(*buildah, "config", "--env", path, "--env", "PIP_CERT=/etc/trusted.pem", container)
    run(*buildah, "commit", "--rm", container, "localhost/base")


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_the_built_image_writes_and_reads_a_record(tmp_path):
    if os.geteuid() != 0:
        pytest.skip("needs root, for debootstrap and buildah")
    if reason := why_not():
        pytest.skip(reason)
    skip_without("buildah")
    skip_without("debootstrap")
    buildah = ("buildah", f"--root={tmp_path}/images", f"--runroot={tmp_path}/state", "--storage-driver=vfs")
    try:
        make_base(buildah, tmp_path / "root")
        options = ("--isolation=chroot", "--format=docker", "--pull-never", "--build-arg=PYTHON=localhost/base")
        run(
            *buildah,
            "build",
            *options,
            "-t",
            "localhost/kraft",
            "-f",
            PROJECT / "scripts/container/Dockerfile",
            PROJECT,
        )
        container = run(*buildah, "from", "--pull-never", "localhost/kraft")
        # The node listens on all addresses, so it gets a network of its own that has only the loopback device.
        in_own_network = (*OWN, "sh", "-c", 'ip link set lo up && exec "$@"', "sh")
        printed = run(*in_own_network, *buildah, "run", "--isolation=chroot", container, "bash", "-c", IN_THE_IMAGE)
    finally:
        for folder in ("root", "images"):  # they take gigabytes, and pytest keeps the folders of three runs
            shutil.rmtree(tmp_path / folder, ignore_errors=True)
    *_, record, version, user_id = printed.splitlines()
    assert (record, user_id) == ("a record", "1000")
    assert "not compiled" not in version
