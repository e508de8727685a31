"""The command line, and nodes in this process with small objects and short pauses."""

from tests.broker.remote.conftest import kraft, quickly, small_objects

__all__ = ["kraft", "quickly", "small_objects"]
