"""Import the HTTP API with less time and memory. It takes as long as all other modules of a node together.

When aiohttp is imported, it creates two TLS contexts and loads all the system's authorities into each. This module
skips that loading, because a node never uses these contexts. Its clients for other nodes and for a schema registry have
their own contexts.

aiohttp also imports modules for functions that a node hardly ever calls. This module puts stand-ins in their place,
which import the real module at the first call.
"""

import ssl
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from importlib import import_module
from types import ModuleType
from typing import Any, Final

RARE_FUNCTIONS: Final = {
    "html": ("escape",),  # for listings of folders
    "idna": ("encode", "decode"),  # for names of hosts that are not ASCII
    "urllib.request": ("getproxies", "proxy_bypass"),  # for proxies that the environment names
}
"""The modules whose import is put off, each with the functions of it that aiohttp and its libraries refer to.

Together these modules take more than 1 MiB.
"""


def import_http_api() -> None:
    """Import `api.http.app` and `api.http.listener`."""
    with _no_authorities(), _late_modules():
        import api.http.app  # noqa: PLC0415 - the purpose of this function
        import api.http.listener  # noqa: F401, PLC0415 - as above


@contextmanager
def _no_authorities() -> Iterator[None]:
    """Make the TLS contexts that are created within the block skip loading the system's authorities."""

    def trust_none(self: ssl.SSLContext) -> None:
        pass

    ssl.SSLContext.set_default_verify_paths = trust_none  # type: ignore[method-assign]  # hides the inherited one
    try:
        yield
    finally:
        del ssl.SSLContext.set_default_verify_paths


class LateModule(ModuleType):
    """A stand-in for a module that is not imported yet.

    Reading one of `functions` gives a wrapper that imports the real module when it is called. Reading any other
    attribute imports the module at once.
    """

    def __init__(self, name: str, functions: tuple[str, ...]) -> None:
        super().__init__(name)
        self._functions = functions

    def __getattr__(self, name: str) -> Any:
        # The import system reads names such as `__path__`, and that must not import the real module.
        if name.startswith("__"):
            raise AttributeError(name)
        if name in self._functions:
            return partial(self._call, name)
        return getattr(self._load(), name)

    def _call(self, function: str, /, *arguments: object, **options: object) -> object:
        return getattr(self._load(), function)(*arguments, **options)

    def _load(self) -> ModuleType:
        self.withdraw()
        return import_module(self.__name__)

    def withdraw(self) -> None:
        """Remove this stand-in from `sys.modules`, so that later imports find the real module."""
        if sys.modules.get(self.__name__) is self:
            del sys.modules[self.__name__]


@contextmanager
def _late_modules() -> Iterator[None]:
    """Within the block, an import of a module of `RARE_FUNCTIONS` gets a `LateModule`."""
    stand_ins = [LateModule(name, functions) for name, functions in RARE_FUNCTIONS.items()]
    for stand_in in stand_ins:
        sys.modules.setdefault(stand_in.__name__, stand_in)
    try:
        yield
    finally:
        for stand_in in stand_ins:
            stand_in.withdraw()
