"""The version of the running code. The installed package may be newer, because it is replaced before a restart."""

from typing import Final

VERSION: Final = "0.5.0"
