"""Imports the modules of a node, without work that libraries do only when they are imported.

This module imports only what the interpreter has loaded already, and makes kraft's packages importable first.
"""

import gc
import sys

from kraft_bundle import compiled_modules, packages_folder, put_packages_first

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

    from api.faults.parent_process import ParentProcess


def import_node() -> None:
    """Import `api.server`, which imports everything except the HTTP API."""
    put_packages_first()
    compiled_modules.use(packages_folder())
    gc.disable()  # little of what an import creates can be collected
    _import_without("structlog", ["rich", "greenlet"])  # for coloured tracebacks, and contexts of greenlets
    _import_without("pysyncobj", ["cryptography"])  # 6 MiB, for a transport that Kraft replaces
    _import_without("frozenlist", ["frozenlist._frozenlist"])  # 1 MiB with the C++ library, for aiohttp's few hooks
    import api.server  # noqa: F401, PLC0415 - only importable once the path is set

    gc.freeze()
    gc.enable()
    _keep_large_buffers()


def run_node(arguments: "Sequence[str]", parent: "ParentProcess | None" = None) -> int:
    """Run a node after `import_node`, and return its exit code."""
    from api.server import main  # noqa: PLC0415 - only importable once the path is set

    return main(arguments, parent, compiled_state=compiled_modules.in_use())


def _import_without(library: str, optional: list[str]) -> None:
    """Import a library as if these packages, which it would import too, were not installed."""
    hidden = [name for name in optional if name not in sys.modules]
    sys.modules.update(dict.fromkeys(hidden))  # type: ignore[arg-type]  # None makes the import fail
    try:
        __import__(library)
    finally:
        for name in hidden:
            del sys.modules[name]


def _keep_large_buffers() -> None:
    """Let glibc reuse the memory of fetched records, instead of asking the kernel for zeroed pages each time.

    It keeps up to twice the size of the largest block that was ever freed (mallopt(3), M_MMAP_THRESHOLD). This one is
    never touched, so it takes no memory.
    """
    bytes(2 << 20)
