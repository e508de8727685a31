"""Kraft installed beside a project with the same package names, and editable installs.

Everything happens in a copy of the checkout and in virtual environments of its own, without a network: the installed
dependencies are those that run this test, lent by one `.pth` line.
"""

import contextlib
import json
import re
import shutil
import sys
import urllib.request
import zipfile
from pathlib import Path

import pytest

from scripts.compilation import PROJECT, copy_sources, obstacle
from tests.faults.connections.planted_bugs import check_planted_bugs
from tests.faults.harness.cluster import Cluster
from tests.packaging.wheels import (
    PACKAGES,
    build_wheel,
    copy_checkout,
    environment_with_dependencies,
    install,
    run,
)


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    return copy_checkout(tmp_path / "checkout")


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Path]:
    """A copy of the checkout, and its wheel."""
    folder = tmp_path_factory.mktemp("built")
    checkout = copy_checkout(folder / "checkout")
    return checkout, build_wheel(checkout, folder / "dist")


def fetch(url: str) -> str:
    with urllib.request.urlopen(url, timeout=30) as answer:
        return answer.read().decode()


def contents(wheel: Path) -> dict[str, bytes]:
    with zipfile.ZipFile(wheel) as archive:
        return {name: archive.read(name) for name in archive.namelist() if ".dist-info/" not in name}


def project_with_the_same_package_names(folder: Path) -> Path:
    """Create another application whose packages have the same names as kraft's."""
    for package in PACKAGES:
        (folder / package).mkdir(parents=True)
        (folder / package / "__init__.py").write_text(f"OWNER = 'the other project: {package}'\n")
    (folder / "application.py").write_text("import api, metadata\nprint(api.OWNER, '|', metadata.OWNER)\n")
    return folder


@pytest.mark.regression
def test_the_wheel_brings_two_top_level_names_and_all_files_also_from_the_source_archive(built, tmp_path):
    checkout, wheel = built
    with zipfile.ZipFile(wheel) as archive:
        top_level = {name.split("/")[0] for name in archive.namelist()}
    assert top_level == {"kraft_bundle", "kraft_log", wheel.name.removesuffix("-py3-none-any.whl") + ".dist-info"}
    carried = set(contents(wheel))
    for package in (*PACKAGES, "docs"):
        for file in (checkout / package).rglob("*.*"):  # the console's files too
            is_bytecode = file.suffix == ".pyc"  # the build imports some modules
            assert (f"kraft_bundle/{file.relative_to(checkout)}" in carried) != is_bytecode, file
    run(sys.executable, "-m", "hatchling", "build", "-t", "sdist", "-d", tmp_path / "sdist", cwd=checkout)
    (archive,) = (tmp_path / "sdist").glob("*.tar.gz")
    assert contents(build_wheel(archive, tmp_path / "from_archive")) == contents(wheel)


@pytest.mark.regression
def test_an_application_with_its_own_api_and_metadata_runs_beside_ours(built, tmp_path):
    environment = environment_with_dependencies(tmp_path / "environment")
    install(environment, "--no-compile", built[1])
    application = project_with_the_same_package_names(tmp_path / "application")
    site_packages = next(environment.glob("lib/python3*/site-packages"))
    for package in PACKAGES:  # installed, on PYTHONPATH, and in the working directory
        shutil.copytree(application / package, site_packages / package)

    theirs = run(environment / "bin/python", "application.py", cwd=application)
    assert theirs.strip() == "the other project: api | the other project: metadata"

    kraft = environment / "bin/kraft"
    around = {"PYTHONPATH": str(application)}
    assert "Usage: kraft" in run(kraft, "--help", cwd=application, **around)
    data = ["--data-dir", str(tmp_path / "kraft-data")]
    run(kraft, "up", "-n", "1", "--any-port", *data, cwd=application, **around)
    try:
        status = json.loads(run(kraft, "status", "--format", "json", *data, cwd=application, **around))
        assert "a reader can continue." in fetch(f"{status['nodes'][0]['http']}/openapi.json"), "from the source"
        runbook = fetch(f"{status['nodes'][0]['http']}/console/manual/operate/node-failures.md")
        assert "<h1 id=" in runbook
        assert "To upgrade" in fetch(f"{status['nodes'][0]['http']}/console/manual/CHANGELOG.md")
        assert "import" in fetch(f"{status['nodes'][0]['http']}/console/manual/project/examples/celery_tasks.py")
        shims = Path(run(kraft, "shims", cwd=application, **around).strip())
        assert environment in shims.parents
        listing = [shims / "kafka-topics.sh", "--list", "--exclude-internal"]
        assert run(*listing, cwd=application, KRAFT_DATA_DIR=data[1], **around) == ""
    finally:
        run(kraft, "down", *data, cwd=application, **around)
    of_a_stopped_cluster = run(kraft, "status", *data, cwd=application, exit_code=5, **around)
    page = Path(re.search(r"(?m)^cluster_down +critical +(\S+)", of_a_stopped_cluster)[1])
    assert environment in page.parents
    assert page.read_text() == (PROJECT / "docs/operate/node-failures.md").read_text()

    (application / "test_it.py").write_text(
        "import api\ndef test(kraft_topic):\n    assert 'the other project: api' == api.OWNER\n"
    )
    tests = [
        environment / "bin/python",
        "-m",
        "pytest",
        "-q",
        "-p",
        "no:cacheprovider",
        "-p",
        "no:schemathesis",
        "test_it.py",
    ]
    assert "1 passed" in run(*tests, cwd=application, **around)


@pytest.mark.long
def test_without_a_compiler_the_sources_run_and_the_version_says_why(checkout, tmp_path):
    environment = environment_with_dependencies(tmp_path / "environment")
    wheel = build_wheel(checkout, tmp_path / "dist", KRAFT_COMPILED="", CC="/no/such/cc")
    assert wheel.name.endswith("-py3-none-any.whl")
    install(environment, wheel)
    version = run(environment / "bin/kraft", "--version", cwd=tmp_path, KRAFT_COMPILED="")
    assert "(not compiled: there was no C compiler (/no/such/cc) to build them)" in version


@pytest.mark.long
@pytest.mark.timeout(900)
def test_the_modules_translate_to_c_outside_the_checkout(tmp_path):
    """If they do not, an installation falls back to the sources. This is the quick part of the next test."""
    copy_sources(tmp_path)
    translate = f"import runpy; runpy.run_path({str(PROJECT / 'scripts/compilation.py')!r})['translate_here']()"
    run(sys.executable, "-c", translate, cwd=tmp_path)
    assert list(tmp_path.glob("build/**/*.c"))


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.skipif(bool(obstacle()), reason=f"needs compiled modules, but {obstacle()}")
@pytest.mark.plants_bug
def test_with_a_compiler_the_wheel_belongs_to_this_machine_and_nodes_run_it(checkout, tmp_path):
    environment = environment_with_dependencies(tmp_path / "environment")
    wheel = build_wheel(checkout, tmp_path / "dist", KRAFT_COMPILED="yes")
    assert f"-cp3{sys.version_info.minor}-cp3{sys.version_info.minor}-" in wheel.name
    install(environment, wheel)
    kraft, data = environment / "bin/kraft", ["--data-dir", str(tmp_path / "kraft-data")]
    assert "(compiled)" in run(kraft, "--version", cwd=tmp_path, KRAFT_COMPILED="")
    run(kraft, "up", "-n", "1", "--any-port", *data, cwd=tmp_path, KRAFT_COMPILED="yes")
    try:
        assert '"code": "compiled"' in (tmp_path / "kraft-data/node-1/kraft.log").read_text()
    finally:
        run(kraft, "down", *data, cwd=tmp_path)
    # The frames of a compiled wheel must tell as well as those of a checkout which bugs stop a node (L11).
    with contextlib.closing(Cluster(tmp_path / "planted", 1)) as cluster:
        cluster[1].environment = {"KRAFT_COMPILED": "yes"}
        check_planted_bugs(cluster[1], environment / "bin/python")
        assert '"code": "compiled"' in cluster[1].log_file.read_text()


@pytest.mark.long
def test_an_edited_line_of_the_checkout_is_what_runs(checkout, tmp_path):
    environment = environment_with_dependencies(tmp_path / "environment")
    install(environment, "--editable", checkout)
    with (checkout / "cli/main.py").open("a") as file:
        file.write("\n\ndef main(_):\n    import metadata\n    print('edited', metadata.__file__)\n")
    application = project_with_the_same_package_names(tmp_path / "application")
    ours = run(environment / "bin/kraft", cwd=application, PYTHONPATH=str(application))
    assert ours.strip() == f"edited {checkout / 'metadata/__init__.py'}"
