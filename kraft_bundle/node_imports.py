"""Imports the modules of a node, compiled if they can be, while the garbage collector pauses.

This module imports only what the interpreter has loaded already, and makes kraft's packages importable first.
"""

import gc
import sys

from kraft_bundle import compiled_modules, packages_folder, put_packages_first, restore_ssl_context

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

    from api.faults.parent_process import ParentProcess


def import_node() -> None:
    """Import `api.server`, which imports everything except the HTTP API."""
    put_packages_first()
    compiled_modules.use(packages_folder())
    gc.disable()  # little of what an import creates can be collected
    restore_ssl_context()
    # If Rich is installed, structlog imports it, which takes a tenth of the time here. A node's log never uses it.
    sys.modules.setdefault("rich", None)  # type: ignore[arg-type] # None makes the import fail
    import api.server  # noqa: F401, PLC0415 - only importable once the path is set

    # A node must report the version that it runs. An upgrade replaces the files before it restarts the node.
    import kraft_log.core.release  # noqa: F401, PLC0415 - as above

    gc.freeze()
    gc.enable()


def run_node(arguments: "Sequence[str]", parent: "ParentProcess | None" = None) -> int:
    """Run a node after `import_node`, and return its exit code."""
    from api.server import main  # noqa: PLC0415 - only importable once the path is set

    return main(arguments, parent, compiled_state=compiled_modules.in_use())
