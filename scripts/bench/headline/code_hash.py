"""Identifies the code that a row has measured by its content, whether or not it is committed."""

import hashlib
import os
import subprocess
from pathlib import Path
from typing import Final

UNMEASURED: Final = (":!*.md", ":!docs/", ":!tests/")
"""These change no figure, and the benchmark itself rewrites some of the pages."""


def code_hash(project: Path) -> str:
    """Return a hash of the tracked files and of new Python files. Other new files, such as a run's log, don't count."""
    names = _list_files(project, "--cached", ".") | _list_files(project, "--others", "*.py")
    digest = hashlib.sha256()
    for name in sorted(names):
        file = project / os.fsdecode(name)
        if file.is_file():
            digest.update(name + b"\0" + hashlib.sha256(file.read_bytes()).digest())
    return digest.hexdigest()


def _list_files(project: Path, kind: str, pattern: str) -> set[bytes]:
    command = ["git", "ls-files", "-z", "--exclude-standard", kind, "--", pattern, *UNMEASURED]
    listed = subprocess.run(command, cwd=project, capture_output=True, check=True, timeout=60).stdout
    return set(listed.split(b"\0")[:-1])
