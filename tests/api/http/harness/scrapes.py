"""The metrics of running nodes, parsed by Prometheus' own library."""

import asyncio
from collections import defaultdict

from prometheus_client import parser
from prometheus_client.openmetrics import parser as openmetrics_parser

from api.http.metrics.declarations import METRICS


async def scrape(api, node, **options):
    """The node's samples by name and labels."""
    answer = await api("GET", "/metrics", node=node, **options)
    assert answer.status == 200, answer
    is_open = "openmetrics" in answer.headers["Content-Type"]
    parse = openmetrics_parser.text_string_to_metric_families if is_open else parser.text_string_to_metric_families
    samples = {}
    for family in parse(answer.body.decode()):
        assert family.documentation
        for sample in family.samples:
            declared = METRICS.get(sample.name) or METRICS[family.name]  # a histogram's samples have suffixes
            assert set(sample.labels) <= {*declared.labels, "le"}, f"{sample} has a label that is not declared"
            key = sample.name, frozenset(sample.labels.items())
            assert key not in samples, f"{key} twice"
            samples[key] = sample.value
    return samples


class Scraped:
    """What Prometheus knows after one scrape of each running node."""

    def __init__(self, by_node):
        self.by_node = by_node

    @classmethod
    async def all(cls, api, **options):
        nodes = [node.broker_id for node in api.cluster.running_nodes]
        found = await asyncio.gather(*(scrape(api, node, **options) for node in nodes))
        return cls(dict(zip(nodes, found, strict=True)))

    def series(self, name):
        """The values of each series, by its labels and the node that has it."""
        found = defaultdict(dict)
        for node, samples in self.by_node.items():
            for (series, labels), value in samples.items():
                if series == name:
                    found[labels][node] = value
        return found

    def sum(self, name, **labels):
        """As `sum(name{labels})`: an empty label is one that the series must not have. None if there is no series."""
        values = [
            value
            for pairs, by_node in self.series(name).items()
            if all(dict(pairs).get(key, "") == wanted for key, wanted in labels.items())
            for value in by_node.values()
        ]
        return sum(values) if values else None
