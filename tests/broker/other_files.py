"""The defaults in the file of a node that a test does not run (S32)."""

from contextlib import asynccontextmanager
from pathlib import Path

from msgspec import structs

from api.http.settings import HttpSettings
from metadata.applying import apply, broker_entries
from metadata.commands import StoreFileDefaults
from tests.clusters import RealCluster
from tests.waiting import until


def state_also(monkeypatch, **file: str) -> None:
    """Let the images have the statement of a node 9 that is down, which is cheaper than to run it."""

    def store(image, index, command):
        files = {9: {name.replace("_", "."): value for name, value in file.items()}, **image.file_defaults}
        return broker_entries.store_file_defaults(structs.replace(image, file_defaults=files), index, command)

    monkeypatch.setitem(apply._HANDLERS, StoreFileDefaults, store)


@asynccontextmanager
async def nodes_with(folder: Path, *files: tuple[str, ...]):
    cluster = RealCluster(folder, len(files), http=HttpSettings())
    try:
        for node_id, file in enumerate(files, start=1):
            await cluster.start_node(node_id, *file)
        await until(lambda: all(one.is_ready and len(one.node.image.brokers) == len(files) for one in cluster.nodes))
        yield cluster
    finally:
        await cluster.__aexit__()
