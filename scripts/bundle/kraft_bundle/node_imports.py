"""Imports the modules of a node, without work that libraries do only when they are imported.

This module imports only what the interpreter has loaded already, and makes kraft's packages importable first.
"""

import gc
import sys

from kraft_bundle import compiled_modules
from kraft_bundle.launcher import packages_folder, put_packages_first


def import_node() -> None:
    """Import `api.server`, which imports everything except the HTTP API."""
    put_packages_first()
    compiled_modules.use(packages_folder())
    sys.modules.setdefault("rich", None)  # type: ignore[arg-type]  # structlog would import it, for coloured tracebacks
    gc.disable()  # little of what an import creates can be collected
    import api.server  # noqa: F401, PLC0415 - only importable once the path is set

    gc.freeze()
    gc.enable()
    _keep_large_buffers()


def _keep_large_buffers() -> None:
    """Let glibc reuse the memory of fetched records, instead of asking the kernel for zeroed pages each time.

    It keeps up to twice the size of the largest block that was ever freed (mallopt(3), M_MMAP_THRESHOLD). This one is
    never touched, so it takes no memory.
    """
    bytes(2 << 20)
