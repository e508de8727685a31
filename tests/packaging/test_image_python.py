"""The tests of TLS, whose defaults change with the version, and the image's build, on the Python of that image.

They take that Python from PATH or pyenv, or install it from conda-forge, and need an index of packages.
"""

import os
import re
import shutil
import tomllib
from pathlib import Path

import pytest

from scripts.container.lock import RUN_LOCK
from tests.packaging.pythons import environment_of_image
from tests.packaging.wheels import PROJECT, run

TLS_TESTS = (
    "tests/runtime/test_tls_transport.py",
    "tests/api/test_trust.py",
    "tests/api/test_certificate_renewal.py",
    "tests/api/test_tls.py",
    "tests/api/kafka/test_tls.py",
    "tests/api/kafka/test_client_certificates.py",
    "tests/kraft/test_peer_tls.py",
    "tests/cli/local/test_secure_cluster.py",
)
NEEDED = re.compile(r"pytest|hypothesis|aiokafka|confluent-kafka|kafka-python|kio")


@pytest.fixture
def python(tmp_path) -> Path:
    return environment_of_image(tmp_path)


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_the_steps_of_the_build_install_just_the_locked_versions(python, tmp_path):
    """Runs the COPY and RUN lines of the Dockerfile's first stage, with folders of the test for its absolute paths."""
    source = tmp_path / "source"
    stage = (PROJECT / "scripts/container/Dockerfile").read_text().partition("WORKDIR /source\n")[2].split("\nFROM ")[0]
    for instruction, text in re.findall(r"^(COPY|RUN) (.*)", stage.replace("\\\n", ""), re.MULTILINE):
        if instruction == "RUN":
            script = re.sub(r" (/opt/kraft|/wheel)\b", rf" {tmp_path}\1", text)
            run("sh", "-c", script, cwd=source, PATH=f"{python.parent}:{os.environ['PATH']}", HOME=str(tmp_path))
            continue
        *names, target = text.split()
        for path in (PROJECT / name for name in names):
            (source / target).mkdir(parents=True, exist_ok=True)
            if path.is_dir():
                shutil.copytree(path, source / target, dirs_exist_ok=True, ignore=shutil.ignore_patterns("__pycache__"))
            else:
                shutil.copy(path, source / target)
    image = tmp_path / "opt/kraft"
    listed = run(python, "-m", "pip", "--python", image / "bin/python", "list", "--format=freeze", cwd=tmp_path)
    installed = {line.lower().replace("_", "-") for line in listed.splitlines() if not line.startswith("kraft")}
    locked = re.findall(r"^\S+==\S+", (PROJECT / RUN_LOCK).read_text(), re.MULTILINE)
    assert installed
    assert installed <= set(locked)


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_tls_works_on_the_python_of_the_image(python, tmp_path):
    libraries = tomllib.loads((PROJECT / "pyproject.toml").read_text())["dependency-groups"]["test"]
    options = ["--quiet", "--no-compile"]  # the tests import few of the installed modules
    run(python, "-m", "pip", "install", *options, "-e", PROJECT, *filter(NEEDED.match, libraries), cwd=tmp_path)
    options = ["-q", "-m", "not long", "-p", "no:cacheprovider", f"--basetemp={tmp_path / 'tests'}"]
    run(python, "-m", "pytest", *options, *TLS_TESTS, cwd=PROJECT)
