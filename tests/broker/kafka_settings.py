"""Kafka's own settings of a broker, with their defaults."""

from pathlib import Path

_ROWS = [line.split() for line in Path(__file__).with_suffix(".txt").read_text(encoding="ascii").splitlines()[1:]]
NAMES = [name for name, _, _ in _ROWS]
DEFAULTS = {name: default.strip('"') for name, default, _ in _ROWS if default != "-"}
DYNAMIC = {name: scope for name, _, scope in _ROWS if scope != "no"}
"""By name: `cluster-wide` or `per-broker`."""
