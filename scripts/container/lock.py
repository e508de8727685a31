"""Writes the image's lock files and the scripts' constraints: `python3 -m scripts.container.lock`. It needs `uv`.

Without an option, it follows pyproject.toml and keeps every version that still fits. Options go to `uv pip compile`:
`--upgrade` takes the newest versions, and `--upgrade-package NAME` does so for one package.
"""

import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from scripts import compilation

PROJECT = Path(__file__).resolve().parents[2]
RUN_LOCK = "scripts/container/requirements.txt"
BUILD_LOCK = "scripts/container/build-requirements.txt"
CONSTRAINTS = "scripts/constraints.txt"
EXTRAS = ("parquet", "protobuf", "s3")


def image_python() -> str:
    """Return the version of Python in the image, such as 3.13."""
    (version,) = re.findall(r"PYTHON=python:(3\.\d+)", (PROJECT / "scripts/container/Dockerfile").read_text())
    return str(version)


def supported_pythons() -> list[str]:
    """Return the versions of Python that the classifiers name, the oldest first."""
    return re.findall(r'Python :: (3\.\d+)"', (PROJECT / "pyproject.toml").read_text())


def build_tools() -> list[str]:
    """Return what the build of the wheel needs besides Kraft's dependencies. Its setuptools builds pysyncobj too."""
    settings = tomllib.loads((PROJECT / "pyproject.toml").read_text())
    compilers = [
        requirement
        for requirement in compilation.requirements()
        if requirement not in settings["project"]["dependencies"]
    ]
    return [*settings["build-system"]["requires"], *compilers]


def main(options: list[str]) -> int:
    if shutil.which("uv") is None:
        sys.exit("scripts/container/lock.py needs the program uv: install it, for example with `pipx install uv`")
    command = ["uv", "pip", "compile", "--quiet", "--universal"]
    command += ["--custom-compile-command=python3 -m scripts.container.lock", *options]
    project = ["pyproject.toml", *(f"--extra={name}" for name in EXTRAS)]
    image = [f"--python-version={image_python()}", "--generate-hashes"]
    for_run = [*project, *image, f"--output-file={RUN_LOCK}"]
    # The build installs both files side by side, so they must agree on the packages that they share.
    for_build = ["-", *image, f"--constraints={RUN_LOCK}", f"--output-file={BUILD_LOCK}"]
    # The constraints have no hashes, because pip would then refuse the editable install.
    for_scripts = [*project, "--group=dev", f"--python-version={supported_pythons()[0]}", "--no-annotate"]
    for_scripts += ["--constraints=scripts/build-constraints.txt", f"--output-file={CONSTRAINTS}"]
    for arguments, text in ((for_run, ""), (for_build, "\n".join(build_tools())), (for_scripts, "")):
        if code := subprocess.run([*command, *arguments], cwd=PROJECT, input=text, text=True, check=False).returncode:
            return code
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
