"""Imports the HTTP API, which takes as long as all other modules of a node.

aiohttp creates two TLS contexts when it is imported, and reads for each the certificates of all authorities that the
system knows. No node uses them: its clients of other nodes and of a schema registry have contexts of their own.
It also imports modules for functions that a node hardly ever calls. These are imported at the first call instead.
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
"""Their modules take more than 1 MiB."""


def import_http_api() -> None:
    """Import `api.http.app` and `api.http.listener`."""
    with _no_authorities(), _late_modules():
        import api.http.app  # noqa: PLC0415 - the purpose of this function
        import api.http.listener  # noqa: F401, PLC0415 - as above


@contextmanager
def _no_authorities() -> Iterator[None]:
    """Within the block, TLS contexts do not trust the system's authorities."""

    def trust_none(self: ssl.SSLContext) -> None:
        pass

    ssl.SSLContext.set_default_verify_paths = trust_none  # type: ignore[method-assign]  # hides the inherited one
    try:
        yield
    finally:
        del ssl.SSLContext.set_default_verify_paths


class LateModule(ModuleType):
    """Stands for a module, and imports it when one of `functions` is called or anything else of it is needed."""

    def __init__(self, name: str, functions: tuple[str, ...]) -> None:
        super().__init__(name)
        self._functions = functions

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):  # the import system asks for these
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
        """Let later imports find the real module."""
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
