"""Build hook of the wheel: puts the packages into `kraft_bundle/`, and with them the manual and the compiled modules.

An editable install must not use this hook: hatchling would copy the packages into it, and the copies would hide later
edits of the checkout. See docs/internals/decisions/0002-one-application-in-a-wheel.md and 0012-a-compiled-hot-path.md.
"""

import sys
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.builders.wheel import WheelBuilderConfig

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from kraft_bundle import RELEASE_FILE
from runtime.manual import LINKED_FILES, LINKED_FOLDER
from scripts import compilation

PACKAGES = ("api", "archive", "broker", "cli", "kraft", "logstore", "metadata", "runtime", "schemas", "wire")


class PackagesInBundle(BuildHookInterface[WheelBuilderConfig]):
    def dependencies(self) -> list[str]:
        """What the compilation needs; nothing where it can't work."""
        return [] if compilation.obstacle() else compilation.requirements()

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version == "editable":
            return
        for package in PACKAGES:
            folder = Path(self.root, package)
            if not (folder / "__init__.py").is_file():
                message = f"{folder} is not a package"
                raise FileNotFoundError(message)
            build_data["force_include"][str(folder)] = f"kraft_bundle/{package}"
        # `kraft status` and the console lead to its runbooks, which `runtime/manual.py` looks for beside the packages.
        build_data["force_include"][str(Path(self.root, "docs"))] = "kraft_bundle/docs"
        build_data["force_include"][str(Path(self.root, "CHANGELOG.md"))] = "kraft_bundle/CHANGELOG.md"
        for name in LINKED_FILES:
            build_data["force_include"][str(Path(self.root, name))] = f"kraft_bundle/{LINKED_FOLDER}/{name}"
        self._workshop = tempfile.TemporaryDirectory(prefix="kraft-wheel-")
        compiled = Path(self._workshop.name, "compiled")
        if not compilation.compile_modules(compiled):
            build_data.update(pure_python=False, infer_tag=True)
        build_data["force_include"][str(compiled)] = "kraft_bundle/build/compiled"
        release = Path(self._workshop.name, "release")
        release.write_text(self.metadata.version, encoding="ascii")
        build_data["force_include"][str(release)] = f"kraft_bundle/{RELEASE_FILE}"

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:  # noqa: ARG002 - hatchling's
        if version != "editable":
            self._workshop.cleanup()
