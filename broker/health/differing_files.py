"""Names the defaults in which the nodes' files differ, and the nodes whose files are unknown (pure, S32).

These findings are notices, because a rolling restart that changes a default waits for a healthy cluster at each node.
"""

from collections import defaultdict
from collections.abc import Iterator

from broker.health.conditions import Condition, Finding
from broker.health.trouble_reasons import name_nodes
from metadata.broker_settings import CLUSTER_WIDE
from metadata.file_defaults import FILE_DEFAULTS, assignment, most_cautious, value_in
from metadata.image import Image


def differing_file_notices(image: Image) -> Iterator[Finding]:
    """Yield a notice for each default that differs and has no dynamic value, and one for the unknown files."""
    files = sorted(image.file_defaults.items())
    for name, default in FILE_DEFAULTS.items():
        nodes: defaultdict[str, list[int]] = defaultdict(list)
        for node_id, file in files:
            nodes[value_in(file, name)].append(node_id)
        if len(nodes) < 2 or default.key in image.broker_configs.get(CLUSTER_WIDE, {}):
            continue
        values = "; ".join(f"{value or 'empty'} on {name_nodes(ids)}" for value, ids in nodes.items())
        result = "each node uses its own value"
        if default.choose is not None:
            result = f"{assignment(name, most_cautious(name, image.file_defaults.values()))} is in force on all nodes"
        text = f"the nodes' files differ in {default.key} ({values}), and {result}"
        yield Finding(Condition.SETTINGS_DIFFER, f"{text}: make the files equal, and restart the changed nodes")
    if files and (
        unknown := sorted(b for b, broker in image.brokers.items() if broker.fenced and b not in image.file_defaults)
    ):
        text = f"the defaults in the file of {name_nodes(unknown)} are unknown, so they do not count yet"
        yield Finding(Condition.SETTINGS_DIFFER, f"{text}: if they keep more records than the others, start the node")
