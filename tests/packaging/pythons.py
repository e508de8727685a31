"""Takes another version of Python from PATH or pyenv, or installs it from conda-forge."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from scripts.container.lock import image_python
from tests.packaging.wheels import run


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


def environment_of_image(folder: Path) -> Path:
    """Return the interpreter of a new virtual environment with the Python of the container image."""
    version = image_python()
    if (found := find_python(version, folder / "python")) is None:
        pytest.skip(f"needs python{version}, or micromamba or conda to install it")
    run(found, "-m", "venv", folder / "venv", cwd=folder)
    return folder / "venv/bin/python"
