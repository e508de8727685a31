"""The `kraft` command: makes kraft's packages importable, then runs the command line.

Invariant: their folder is first on this process's `sys.path` before any import of them, so that another project's `api`
or `metadata` (installed, or on PYTHONPATH) is never imported instead. This module imports only what the interpreter has
loaded already, since every `kraft --help` runs it.
"""

import os
import sys

from kraft_bundle import RELEASE_FILE, packages_folder, put_packages_first, restore_ssl_context

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from cli.terminal.installation import ForkNode


def main() -> None:
    """Entry point of the console script."""
    if sys.platform == "win32":
        sys.exit("kraft: on Windows only the Python client kraft_log works, so run nodes and this command in WSL")
    put_packages_first()
    restore_ssl_context()
    if problem := _client_problem():
        sys.exit(f"kraft: {problem}. Run `pip uninstall kraft-log kraft-log-client`, and install Kraft again.")
    from cli.main import main as command_line  # noqa: PLC0415 - only importable once the path is set
    from cli.terminal.installation import Installation  # noqa: PLC0415 - as above

    run_and_exit(lambda: command_line(Installation(_compiled_state, _prepare_forks)))


def run_and_exit(program: "Callable[[], None]") -> None:
    """Run a program that ends with `sys.exit`. If it has used S3, end the process without finalizing the interpreter.

    The threads of the library obstore call into Python, also shortly after a request has ended or was cancelled, and
    nothing can stop or join them. If one does so while the interpreter is being finalized, the process dies of SIGABRT.
    """
    try:
        program()
    except BaseException as ending:
        if "obstore" not in sys.modules:
            raise
        code = ending.code if isinstance(ending, SystemExit) else None
        if not isinstance(code, int):
            sys.excepthook(type(ending), ending, ending.__traceback__)
        try:
            sys.stdout.flush()
            sys.stderr.flush()
        finally:
            os._exit(code if isinstance(code, int) else 1)


def _client_problem() -> str:
    """Say what is wrong with the package `kraft_log`, which every command uses, or return "" if nothing is.

    The distribution `kraft-log-client` has that package too. pip overwrites or removes it without a warning when the
    other distribution is installed or uninstalled in the same environment.
    """
    try:
        from kraft_log.core.release import VERSION  # noqa: PLC0415 - it may be missing
    except ImportError:
        return "the package kraft_log of this release is missing"
    try:
        with open(f"{packages_folder()}/{RELEASE_FILE}", encoding="ascii") as file:  # noqa: PTH123 - pathlib is slow
            built = file.read()
    except FileNotFoundError:
        return ""
    if built != VERSION:
        return f"the package kraft_log is from release {VERSION}, and the rest of Kraft from release {built}"
    return ""


def _compiled_state() -> str:
    from kraft_bundle import compiled_modules  # noqa: PLC0415 - slow, and for `--version` alone

    return compiled_modules.usable(packages_folder())


def _prepare_forks() -> "ForkNode":
    from kraft_bundle import node_forks  # noqa: PLC0415 - slow, and for `kraft up --ephemeral` alone

    return node_forks.prepare()
