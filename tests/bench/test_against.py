"""The loads of waiting fetches run against a real node, and each consumer receives each record."""

from contextlib import ExitStack

import pytest

from scripts.bench.against import ROWS
from scripts.bench.nodes import cluster


@pytest.mark.long
def test_each_load_of_one_node_runs(tmp_path):
    pytest.importorskip("confluent_kafka")
    with cluster(directory=str(tmp_path)) as made:
        for loads in [loads for nodes, loads in ROWS.values() if nodes == 1]:
            with ExitStack() as stack:
                for load in list(loads(made.nodes[0], stack)):
                    for _ in range(3):
                        load.ask()  # it checks each response
