"""The image's lock files and the scripts' constraints agree with pyproject.toml. These tests need no index."""

import re
import tomllib

import pytest
from packaging.requirements import Requirement  # comes with pytest
from packaging.utils import canonicalize_name

from scripts.container.lock import (
    BUILD_LOCK,
    CONSTRAINTS,
    EXTRAS,
    PROJECT,
    RUN_LOCK,
    build_tools,
    image_python,
    supported_pythons,
)

RENEW = "run `python3 -m scripts.container.lock`"


def entries(lock: str) -> list[tuple[Requirement, str]]:
    """Each pinned package, with the lines below it: its hashes, and what asks for it."""
    found = re.findall(r"^(\w.*?)(?: \\)?\n((?: .*\n)*)", (PROJECT / lock).read_text(), re.MULTILINE)
    return [(Requirement(pin), lines) for pin, lines in found]


def dependencies() -> list[str]:
    project = tomllib.loads((PROJECT / "pyproject.toml").read_text())["project"]
    return [*project["dependencies"], *(one for extra in EXTRAS for one in project["optional-dependencies"][extra])]


def needs_of_the_scripts() -> list[str]:
    groups = tomllib.loads((PROJECT / "pyproject.toml").read_text())["dependency-groups"]
    tools = [entry for entry in groups["test"] + groups["dev"] if isinstance(entry, str)]
    setuptools = (PROJECT / "scripts/build-constraints.txt").read_text().splitlines()[-1]
    return [*dependencies(), *build_tools(), *tools, setuptools]


@pytest.mark.parametrize("machine", ["x86_64", "aarch64"])
@pytest.mark.parametrize(
    ("lock", "needed", "python"),
    [
        (RUN_LOCK, dependencies, image_python()),
        (BUILD_LOCK, build_tools, image_python()),
        *((CONSTRAINTS, needs_of_the_scripts, python) for python in supported_pythons()),
    ],
)
def test_every_requirement_has_a_locked_version_that_fits(lock, needed, python, machine):
    host = {"sys_platform": "linux", "platform_system": "Linux", "platform_machine": machine}
    host |= {"python_version": python, "python_full_version": f"{python}.0"}

    def applies(requirement: Requirement) -> bool:
        return requirement.marker is None or requirement.marker.evaluate(host)

    versions = {pin.name: next(iter(pin.specifier)).version for pin, _ in entries(lock) if applies(pin)}
    for requirement in filter(applies, map(Requirement, needed())):
        version = versions.get(canonicalize_name(requirement.name))
        assert version is not None, f"{lock} lacks {requirement}: {RENEW}"
        assert version in requirement.specifier, f"{lock} has {version} for {requirement}: {RENEW}"


def test_the_image_gets_no_package_that_kraft_does_not_ask_for():
    direct = {pin.name for pin, lines in entries(RUN_LOCK) if "(pyproject.toml)" in lines}
    assert direct - {canonicalize_name(Requirement(one).name) for one in dependencies()} == set(), RENEW


@pytest.mark.sampled(1)
@pytest.mark.parametrize("lock", [RUN_LOCK, BUILD_LOCK])
def test_every_package_has_hashes_and_no_line_names_an_index_or_a_folder(lock):
    assert all("--hash=sha256:" in lines for _, lines in entries(lock))
    assert re.findall(r"^-.*|.*(?:://|[ =(]/).*", (PROJECT / lock).read_text(), re.MULTILINE) == []


def test_no_step_of_the_image_downloads_tools_to_build_a_package():
    """pip checks no hash of what it downloads for an isolated build, not even with `--require-hashes`."""
    steps = re.findall(r"(?:RUN|&&) (pip .*)", (PROJECT / "scripts/container/Dockerfile").read_text())
    assert steps
    assert [step for step in steps if not re.search("--no-build-isolation|--no-index|--only-binary :all:", step)] == []
    assert "setuptools" in {pin.name for pin, _ in entries(BUILD_LOCK)}, "it builds pysyncobj"


def test_constraints_have_only_versions_and_markers():
    """pip refuses extras in constraints, and an index or a folder would work on only one machine."""
    lines = (PROJECT / CONSTRAINTS).read_text().splitlines()
    assert [line for line in lines if not re.fullmatch(r"#[^/]*|[\w-]+==[\w.]+( ; [^/]+)?", line)] == []
