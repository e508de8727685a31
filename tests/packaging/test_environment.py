"""What scripts/environment.sh does on a machine that lacks something: no network, and the .venv here is not touched."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

PROJECT = Path(__file__).resolve().parent.parent.parent
CONSTRAINTS = "scripts/constraints.txt"


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    copy = tmp_path / "a checkout"  # a path with a space in it
    (copy / "scripts").mkdir(parents=True)
    for name in ("scripts/environment.sh", "scripts/build-constraints.txt", CONSTRAINTS, "pyproject.toml"):
        shutil.copy(PROJECT / name, copy / name)
    return copy


def only_tools(folder: Path, **pythons: str) -> str:
    """A PATH with what every machine has, and of Python just what is given: name -> shell line."""
    folder.mkdir()
    for tool in ("bash", "cat", "head", "tail", "awk", "cksum", "dirname", "mkdir", "rm", "flock"):
        if found := shutil.which(tool):
            (folder / tool).symlink_to(found)
    for name, line in pythons.items():
        file = folder / name.replace("_", ".")
        file.write_text(f"#!/bin/sh\n{line}\n")
        file.chmod(0o755)
    return str(folder)


def environment(checkout: Path, path: str, **variables: str) -> subprocess.CompletedProcess[str]:
    script = '. scripts/environment.sh; environment run; echo "made in $ENVIRONMENT_BIN"'
    clean = {"PATH": path, "HOME": os.environ.get("HOME", "/"), **variables}
    return subprocess.run(["bash", "-c", script], cwd=checkout, env=clean, capture_output=True, text=True, check=False)


def test_an_old_python_is_named_as_the_reason(checkout, tmp_path):
    ended = environment(checkout, only_tools(tmp_path / "bin", python3="exit 1"))
    assert ended.returncode == 1
    assert "needs Python 3.11 or newer; tried: python3.11 python3.12" in ended.stderr
    assert not (checkout / ".venv").exists()


@pytest.mark.ci
def test_a_python_without_venv_names_the_package_to_install(checkout, tmp_path):
    without_venv = f'case "$2" in *ensurepip*) exit 1;; *) exec "{sys.executable}" "$@";; esac'
    ended = environment(checkout, only_tools(tmp_path / "bin", python3_11=without_venv))
    assert ended.returncode == 1
    major, minor = sys.version_info[:2]
    assert f"apt install python{major}.{minor}-venv" in ended.stderr


@pytest.mark.long
def test_a_copied_checkout_makes_an_environment_of_its_own_and_tries_again_if_that_fails(checkout, tmp_path):
    (checkout / ".venv/bin").mkdir(parents=True)
    (checkout / ".venv/bin/kraft").write_text("#!/elsewhere/.venv/bin/python\n")
    (checkout / ".venv/.kraft-run").write_text("/elsewhere\n0 0\n")
    # python3.11 is there as a version manager's shim for a version that is not: it is passed over.
    path = only_tools(tmp_path / "bin", python3_11="exit 127", python3=f'exec "{sys.executable}" "$@"')
    for _ in range(2):
        ended = environment(checkout, path, PIP_NO_INDEX="1")
        assert ended.returncode == 1
        assert "pip could not install the dependencies" in ended.stderr
        assert "made in" not in ended.stdout
    assert not (checkout / ".venv/.kraft-run").exists()
    assert (checkout / ".venv/bin/pip").exists()
    assert not (checkout / ".venv/bin/kraft").exists()


def test_a_finished_environment_is_not_touched_again(checkout, tmp_path):
    path = only_tools(tmp_path / "bin")
    (checkout / ".venv/bin").mkdir(parents=True)
    (checkout / ".venv/bin/python").symlink_to(sys.executable)
    stamp = subprocess.run(
        ["bash", "-c", ". scripts/environment.sh; environment_stamp"],
        cwd=checkout, env={"PATH": path}, capture_output=True, text=True, check=True,
    ).stdout  # fmt: skip
    (checkout / ".venv/.kraft-run").write_text(stamp)
    ended = environment(checkout, path)
    assert (ended.returncode, ended.stderr) == (0, "")
    assert ended.stdout.strip() == f"made in {checkout}/.venv/bin"


@pytest.mark.parametrize(
    ("pip_settings", "uv_code", "installers"),
    [
        ("global.timeout='9'", 0, ["uv"]),
        ("", 2, ["uv", "pip"]),
        ("global.index-url='file:///index'", 0, ["pip"]),
        ("install.extra-index-url='file:///index'", 0, ["pip"]),
        (":env:.find-links='/wheels'", 0, ["pip"]),
        ("global.uploaded-prior-to='2026-01-01'", 0, ["pip"]),
        (":env:.no-index='1'", 0, ["pip"]),
        (":env:.constraint='own.txt'", 0, ["pip"]),
        (":env:.build-constraint='own.txt'", 0, ["pip"]),
    ],
)
def test_uv_installs_unless_it_fails_or_pip_has_other_sources(checkout, tmp_path, pip_settings, uv_code, installers):
    python = 'case "$3" in config) [ $PIP_QUIET = 1 ] || echo "$SETTINGS";; install) echo pip "$@" >>calls;; esac'
    path = only_tools(tmp_path / "bin", uv=f'echo uv "$@" $UV_NO_EDITABLE >>calls; exit {uv_code}', python=python)
    (checkout / ".venv/bin").mkdir(parents=True)
    shutil.copy(tmp_path / "bin/python", checkout / ".venv/bin")
    assert environment(checkout, path, SETTINGS=pip_settings, UV_NO_EDITABLE="1", PIP_QUIET="1").returncode == 0
    calls = (checkout / "calls").read_text().splitlines()
    assert [call.split()[0] for call in calls] == installers
    assert all(call.endswith("--editable .[protobuf,s3]") for call in calls)
    wanted = "--no-python-downloads --compile-bytecode --build-constraint scripts/build-constraints.txt"
    assert all(wanted in call for call in calls if call.startswith("uv"))


FAKE_PYTHON = """
case "$*" in
    *%d.%d*) echo "${VERSION:-3.11}" ;;
    *sys.executable*) echo "$0" ;;
    "-m venv --clear "*) rm -r "$4" && "$0" -m venv "$4" ;;
    "-m venv "*) mkdir -p "$3/bin" && /bin/ln -s "$0" "$3/bin/python" ;;
    "-m pip install "*)
        echo pip $PIP_CONSTRAINT $PIP_BUILD_CONSTRAINT >>calls
        case "$PIP_CONSTRAINT" in */constraints.txt*) exit "${CONSTRAINED_CODE:-0}" ;; esac ;;
esac
"""


def installations(checkout: Path) -> list[str]:
    return (checkout / "calls").read_text().splitlines()


@pytest.mark.parametrize("tools", [{}, {"uv": 'echo uv "$@" >>calls'}], ids=["pip", "uv"])
def test_constraints_apply_to_the_installation_and_to_its_builds(checkout, tmp_path, tools):
    ended = environment(checkout, only_tools(tmp_path / "bin", python3=FAKE_PYTHON, **tools))
    assert ended.returncode == 0
    assert "installing without" not in ended.stderr
    assert [call.count(CONSTRAINTS) for call in installations(checkout)] == [2]


@pytest.mark.parametrize(
    ("variables", "reason", "are_constrained"),
    [
        ({"CONSTRAINED_CODE": "1"}, "could not install the tested versions", [True, False]),
        ({"VERSION": "3.99"}, "newer than Kraft supports", [False]),
    ],
)
def test_scripts_say_why_they_install_without_the_constraints(checkout, tmp_path, variables, reason, are_constrained):
    path = only_tools(tmp_path / "bin", python3=FAKE_PYTHON)
    ended = environment(checkout, path, PIP_CONSTRAINT="own.txt", **variables)
    assert ended.returncode == 0
    assert reason in ended.stderr
    assert [CONSTRAINTS in call for call in installations(checkout)] == are_constrained
    assert all("own.txt" in call and "build-constraints.txt" in call for call in installations(checkout))


def test_changed_constraints_are_installed(checkout, tmp_path):
    path = only_tools(tmp_path / "bin", python3=FAKE_PYTHON)
    environment(checkout, path)
    (checkout / CONSTRAINTS).write_text("click==99\n")
    environment(checkout, path)
    assert len(installations(checkout)) == 2


def test_environment_whose_python_is_gone_is_recreated(checkout, tmp_path):
    assert environment(checkout, only_tools(tmp_path / "old", python3=FAKE_PYTHON)).returncode == 0
    shutil.rmtree(tmp_path / "old")
    ended = environment(checkout, only_tools(tmp_path / "new", python3=FAKE_PYTHON))
    assert ended.returncode == 0, ended.stderr
    assert (checkout / ".venv/bin/python").readlink() == tmp_path / "new/python3"
    assert len(installations(checkout)) == 2
