"""The distribution `kraft-log-client` has the client and nothing else, and works without the server's packages."""

import importlib.metadata
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
from hatchling.builders.wheel import WheelBuilder
from packaging.requirements import Requirement

import kraft_log
from kraft_log.core.release import VERSION
from tests.manual.newcomer import NAMESPACES, PYTHON_VARIABLE
from tests.packaging.wheels import PROJECT, build_wheel, copy_checkout, environment_with_dependencies, install, run

ON_DISK_BYTES_MAX = 5 * 10**6


@pytest.fixture(scope="module")
def checkout(tmp_path_factory):
    return copy_checkout(tmp_path_factory.mktemp("client") / "checkout")


@pytest.fixture(scope="module")
def wheel(checkout):
    return build_wheel(checkout / "kraft_log", checkout.parent / "dist")


def empty_environment_with(wheel: Path, folder: Path, extra: str = "") -> Path:
    """Install the wheel into a new environment, with the dependencies that it declares and no others.

    They are copied from the environment of this test, so that the test needs no network.
    """
    run(sys.executable, "-m", "venv", "--without-pip", folder, cwd=folder.parent)
    install(folder, wheel)
    site_packages = next(folder.glob("lib/python3*/site-packages"))

    def copy_dependencies(distribution, extra):
        for requirement in map(Requirement, distribution.requires or ()):
            if requirement.marker is None or requirement.marker.evaluate({"extra": extra}):
                needed = importlib.metadata.distribution(requirement.name)
                assert needed.version in requirement.specifier
                for file in needed.files:
                    if ".." not in file.parts and needed.locate_file(file).exists():
                        (site_packages / file).parent.mkdir(parents=True, exist_ok=True)
                        shutil.copy(needed.locate_file(file), site_packages / file)
                copy_dependencies(needed, "")

    copy_dependencies(importlib.metadata.Distribution.at(next(site_packages.glob("kraft_log_client-*"))), extra)
    return folder


def failure_of(*command, cwd):
    ended = subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False)
    assert ended.returncode != 0
    return ended.stderr


@pytest.mark.parametrize("folder", [".", "kraft_log"])
def test_both_distributions_have_the_version_of_the_release_a_readme_the_licence_and_valid_classifiers(folder):
    metadata = WheelBuilder(str(PROJECT / folder)).metadata
    assert metadata.version == kraft_log.__version__
    assert "Kraft" in metadata.core.readme
    licences = [(PROJECT / folder / name).read_text() for name in metadata.core.license_files]
    assert licences == [(PROJECT / "LICENSE").read_text()]
    assert "Typing :: Typed" in metadata.core.classifiers


@pytest.mark.regression
def test_the_wheel_fits_everywhere_and_has_the_package_alone_also_from_the_source_archive(checkout, wheel, tmp_path):
    def files(wheel):
        with zipfile.ZipFile(wheel) as archive:
            return {name for name in archive.namelist() if ".dist-info/" not in name}

    assert wheel.name == f"kraft_log_client-{VERSION}-py3-none-any.whl"
    sources = {str(file.relative_to(checkout)) for file in (checkout / "kraft_log").rglob("*.*")}
    assert files(wheel) == sources - {"kraft_log/pyproject.toml", "kraft_log/README.md"}
    run(sys.executable, "-m", "hatchling", "build", "-t", "sdist", "-d", tmp_path, cwd=checkout / "kraft_log")
    assert files(build_wheel(next(tmp_path.glob("*.tar.gz")), tmp_path / "from_archive")) == files(wheel)


@pytest.mark.long
def test_without_the_extra_it_is_small_and_says_what_asyncio_and_test_clusters_need(wheel, tmp_path, kraft_cluster):
    python = empty_environment_with(wheel, tmp_path / "environment") / "bin/python"
    site_packages = next(tmp_path.glob("environment/lib/python3*/site-packages"))
    assert sum(file.stat().st_size for file in site_packages.rglob("*") if file.is_file()) < ON_DISK_BYTES_MAX
    topic = kraft_cluster.create_topic()
    program = f"from kraft_log import Client; print(Client({kraft_cluster.http_servers!r}).send({topic!r}, 1).offset)"
    assert run(python, "-c", program, cwd=tmp_path) == "0\n"
    program = f"from kraft_log.tasks import Queue; queue = Queue('{topic}-tasks')\n"
    program += "@queue.task\nasync def greet(name: str): print(name)\ngreet.enqueue('Zoe'); queue.drain()"
    assert run(python, "-c", program, cwd=tmp_path, KRAFT_BOOTSTRAP_SERVER=kraft_cluster.http_servers) == "Zoe\n"
    program = "import asyncio; from kraft_log import *; asyncio.run(AsyncClient('127.0.0.1:1').send('t', 1))"
    assert "its extra `async`" in failure_of(python, "-c", program, cwd=tmp_path)
    program = "from kraft_log.testing import cluster\nwith cluster(): pass"
    assert "a cluster for tests needs Kraft's server" in failure_of(python, "-c", program, cwd=tmp_path)


@pytest.mark.long
def test_the_examples_of_the_guide_run_with_the_client_alone(wheel, tmp_path):
    if (
        not shutil.which("unshare")
        or subprocess.run([*NAMESPACES, "true"], capture_output=True, check=False).returncode
    ):
        pytest.skip("the page uses the default ports, so it needs a user who may make namespaces with unshare")
    python = empty_environment_with(wheel, tmp_path / "environment", "async") / "bin/python"
    command = [sys.executable, "-m", "tests.manual.newcomer", "docs/guides/python.md"]
    run(*command, cwd=PROJECT, **{PYTHON_VARIABLE: str(python)})


@pytest.mark.long
def test_the_command_says_so_if_the_other_distribution_has_replaced_or_removed_its_client(checkout, wheel, tmp_path):
    environment = environment_with_dependencies(tmp_path / "environment")
    install(environment, "--no-compile", build_wheel(checkout, tmp_path / "dist"), wheel)
    kraft = environment / "bin/kraft"
    assert VERSION in run(kraft, "--version", cwd=tmp_path)
    file = next(environment.glob("lib/python3*/site-packages/kraft_log/core/release.py"))
    file.write_text(file.read_text().replace(VERSION, "10.0.0"))
    assert "kraft_log is from release 10.0.0" in failure_of(kraft, "status", cwd=tmp_path)
    run(
        sys.executable,
        "-m",
        "pip",
        "--python",
        environment / "bin/python",
        "uninstall",
        "-y",
        "kraft-log-client",
        cwd=tmp_path,
    )
    assert "install Kraft again" in failure_of(kraft, "status", cwd=tmp_path)
