"""Imports the modules of a node, without work that libraries do only when they are imported.

This module imports only what the interpreter has loaded already, and makes kraft's packages importable first.
"""

import gc
import sys
from contextlib import suppress
from types import SimpleNamespace

from kraft_bundle import compiled_modules, packages_folder, put_packages_first

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from api.faults.parent_process import ParentProcess


def import_node() -> None:
    """Import `api.server`, which imports everything except the HTTP API."""
    put_packages_first()
    compiled_modules.use(packages_folder())
    gc.disable()  # little of what an import creates can be collected
    _import_with("shutil", {"bz2": None, "lzma": None})  # for archives
    _import_with("structlog", {"rich": None, "greenlet": None})  # for coloured tracebacks, and contexts of greenlets
    for_windows = dict.fromkeys(("ctypes", "pysyncobj.win_inet_pton"), SimpleNamespace())
    _import_with("pysyncobj", {"cryptography": None, **for_windows})  # 6 MiB, for a transport that Kraft replaces
    _import_with("frozenlist", {"frozenlist._frozenlist": None})  # 1 MiB with the C++ library, for aiohttp's few hooks
    # It would search all installed packages, only to set its `__version__`.
    _import_with("crc32c", {"importlib.metadata": SimpleNamespace(version=lambda _: "unknown")})
    import api.server  # noqa: F401, PLC0415 - only importable once the path is set

    gc.freeze()
    gc.enable()


def run_node(arguments: "Sequence[str]", parent: "ParentProcess | None" = None) -> int:
    """Run a node after `import_node`, and return its exit code."""
    from api.server import main  # noqa: PLC0415 - only importable once the path is set

    return main(arguments, parent, compiled_state=compiled_modules.in_use())


def _import_with(library: str, stand_ins: "Mapping[str, object]") -> None:
    """Import a library with stand-ins for modules of which a node needs nothing. None: as if it were not installed.

    Later imports get the real modules. So does a release of the library that fails with the stand-ins.
    """
    replaced = {name: stand_in for name, stand_in in stand_ins.items() if name not in sys.modules}
    sys.modules.update(replaced)  # type: ignore[arg-type]  # any object may stand for a module
    try:
        with suppress(ImportError, AttributeError):
            __import__(library)
    finally:
        for name in replaced:
            del sys.modules[name]
    __import__(library)
