"""The version of the code that runs. The installed package may be newer: it is replaced before a node restarts."""

from typing import Final

VERSION: Final = "0.3.0"
