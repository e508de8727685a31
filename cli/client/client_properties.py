"""Reads a client's properties file (`--command-config`) for a command, which ends with a Failure if it is unusable."""

import re
from pathlib import Path
from typing import Final

from cli.terminal.failure import ExitCode, failing_with
from kraft_log.core.access import client_properties

_CERTIFICATE: Final = re.compile(r"-----BEGIN [A-Z0-9 ]*CERTIFICATE-----[^-]*-----END [A-Z0-9 ]*CERTIFICATE-----")
_HASHED_NAME: Final = re.compile(r"[0-9a-f]{8}\.\d+")
"""The names that `openssl rehash` gives to certificates."""


def read_client_properties(path: Path) -> client_properties.ClientProperties:
    with failing_with(ExitCode.USAGE):
        return client_properties.read_client_properties(path)


def read_authorities(location: Path) -> bytes:
    """Return the content of a file of certificates, or that of the files which OpenSSL would use in a folder."""
    if not location.is_dir():
        return location.read_bytes()
    files = sorted(path for path in location.iterdir() if _HASHED_NAME.fullmatch(path.name) and path.is_file())
    return b"\n".join(path.read_bytes() for path in files)


def certificates_in(text: str) -> str:
    """Return only the PEM certificate blocks of the text.

    OpenSSL tolerates a byte-order mark or a non-ASCII comment in a file, but not in certificates given as a string.
    """
    return "".join(f"{block}\n" for block in _CERTIFICATE.findall(text.replace("\r", "")))
