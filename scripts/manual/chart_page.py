"""Generates the page on the Helm chart's values from values.yaml, where a comment stands above each value."""

import json
from collections.abc import Iterator
from itertools import takewhile
from typing import Final

import yaml

from scripts.manual.markup import PROJECT, page, prose, table

SOURCE: Final = "scripts/kubernetes/values.yaml"
INTRODUCTION: Final = "These are the values of the Helm chart. [Kubernetes](../operate/kubernetes.md) shows their use."


def text() -> str:
    source = (PROJECT / SOURCE).read_text(encoding="utf-8")
    rows = _rows(yaml.compose(source), [line.strip() for line in source.splitlines()])
    return page("The chart's values", SOURCE, [INTRODUCTION, table(("value", "default", "meaning"), rows)])


def _rows(mapping: yaml.MappingNode, lines: list[str], prefix: str = "") -> Iterator[tuple[str, str, str]]:
    """Yield a row for each key with a comment. A key without a comment must be a group of further keys."""
    for key, value in mapping.value:
        name = prefix + key.value
        if comment := list(takewhile(lambda line: line.startswith("#"), reversed(lines[: key.start_mark.line]))):
            default = yaml.safe_load(yaml.serialize(value))
            shown = "empty" if default in ("", {}, []) else "`" + json.dumps(default).replace('"', "") + "`"
            yield f"`{name}`", shown, prose("".join(line.removeprefix("#") for line in reversed(comment)))
        elif isinstance(value, yaml.MappingNode) and value.value:
            yield from _rows(value, lines, f"{name}.")
        else:
            raise ValueError(f"{SOURCE}: explain {name} in a comment above it")
