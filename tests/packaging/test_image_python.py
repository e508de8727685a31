"""The tests of TLS on the Python of the container image, since the defaults of `ssl` change with the version.

It takes that Python from PATH or pyenv, or installs it from conda-forge, and needs an index of packages.
"""

import os
import re
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest

from tests.packaging.wheels import PROJECT, run

TLS_TESTS = (
    "tests/api/test_trust.py",
    "tests/api/test_certificate_renewal.py",
    "tests/api/test_tls.py",
    "tests/api/kafka/test_tls.py",
    "tests/api/kafka/test_client_certificates.py",
    "tests/kraft/test_peer_tls.py",
    "tests/cli/test_secure_cluster.py",
)
NEEDED = re.compile(r"pytest|hypothesis|aiokafka|confluent-kafka|kafka-python|kio")


def find_python(version: str, folder: Path) -> str | None:
    if shutil.which(f"python{version}"):
        command = [f"python{version}", "-c", "import ensurepip, sys; print(sys.executable)"]
        environment = os.environ | {"PYENV_VERSION": version}
        found = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        if found.returncode == 0:
            return found.stdout.strip()
    if installer := next(filter(shutil.which, ("micromamba", "mamba", "conda")), None):
        run(installer, "create", "-y", "-q", "-p", folder, "-c", "conda-forge", f"python={version}", cwd=folder.parent)
        return str(folder / "bin/python")
    return None


@pytest.mark.long
@pytest.mark.ci
@pytest.mark.timeout(1200)
def test_tls_works_on_the_python_of_the_image(tmp_path):
    version = re.search(r"PYTHON=python:(3\.\d+)", (PROJECT / "scripts/container/Dockerfile").read_text())[1]
    if (found := find_python(version, tmp_path / "python")) is None:
        pytest.skip(f"needs python{version}, or micromamba or conda to install it")
    run(found, "-m", "venv", tmp_path / "venv", cwd=tmp_path)
    python = tmp_path / "venv/bin/python"
    development = tomllib.loads((PROJECT / "pyproject.toml").read_text())["dependency-groups"]["dev"]
    options = ["--quiet", "--no-compile"]  # the tests import few of the installed modules
    run(python, "-m", "pip", "install", *options, "-e", PROJECT, *filter(NEEDED.match, development), cwd=tmp_path)
    options = ["-q", "-m", "not long", "-p", "no:cacheprovider", f"--basetemp={tmp_path / 'tests'}"]
    run(python, "-m", "pytest", *options, *TLS_TESTS, cwd=PROJECT)
