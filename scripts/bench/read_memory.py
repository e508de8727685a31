"""A node's page faults while a consumer reads a backlog, and how much more memory it has a minute later than before."""

import tempfile
import time
from pathlib import Path
from typing import Final

from scripts.bench.peers.kafka_loads import MIB
from scripts.bench.peers.kafka_servers import kraft
from scripts.bench.peers.reader_loads import Backlog
from scripts.bench.report import bound, parser, show

READ_S: Final = 5.0
LATER_S: Final = 60.0
GROWTH_MIB_MAX: Final = 10


def main() -> None:
    chosen = parser(__doc__).parse_args()
    with tempfile.TemporaryDirectory(dir=chosen.directory) as folder, kraft(Path(folder), nodes=1) as server:
        backlog = Backlog(server)
        time.sleep(LATER_S)  # for the node to give back the memory of the writes
        before_bytes = server.memory_bytes()
        faults = server.page_faults()
        read = backlog.write_beside_reader(fetch_bytes=50 * MIB, seconds=READ_S).read
        row: dict[str, object] = {
            "faults_per_MiB": (server.page_faults() - faults) * MIB / read.amount,
            "before_MiB": before_bytes / MIB,
            "after_MiB": server.memory_bytes() / MIB,
        }
        time.sleep(LATER_S)
        growth_mib = (server.memory_bytes() - before_bytes) / MIB
    row |= {"growth_a_minute_later_MiB": growth_mib, "bound": bound(growth_mib, at_most=GROWTH_MIB_MAX)}
    show("The memory of a node that serves a backlog", [row], as_json=chosen.json)


if __name__ == "__main__":
    main()
