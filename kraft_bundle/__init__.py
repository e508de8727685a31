"""The installed application: one package with a unique name, so that site-packages gets no generic ones.

It starts kraft's processes. A wheel has the packages (`api`, `broker`, `cli`, ...) inside this folder, a checkout has
them beside it. See docs/internals/decisions/0002-one-application-in-a-wheel.md.
"""

import os
import sys

RELEASE_FILE = "build/release"
"""The file below `packages_folder()` in which a wheel records its version. A checkout does not have it."""


def packages_folder() -> str:
    """The folder of `api`, `broker`, `cli` ...: this package in a wheel, the top of the checkout otherwise."""
    own_folder = os.path.dirname(os.path.realpath(__file__))  # noqa: PTH120 - pathlib would be loaded for this alone
    if os.path.isdir(os.path.join(own_folder, "cli")):  # noqa: PTH112, PTH118 - as above
        return own_folder
    return os.path.dirname(own_folder)  # noqa: PTH120 - as above


def put_packages_first() -> None:
    """Put `packages_folder()` first on `sys.path`; a second call changes nothing."""
    folder = packages_folder()
    if sys.path[:1] != [folder]:
        sys.path.insert(0, folder)


def restore_ssl_context() -> None:
    """Make `ssl.SSLContext` the standard class again. Call it first, and only in a process that runs no user's code.

    The package pip-system-certs replaces the class in every process of its environment. The replacement can't serve,
    and trusts the system's authorities on every link, so a certificate from any of them would pass for a node's.
    """
    if (ssl := sys.modules.get("ssl")) is not None:  # it is slow to import, and whoever replaced the class has done so
        vars(ssl)["SSLContext"] = next(base for base in ssl.SSLContext.__mro__ if base.__module__ == "ssl")
