"""The defaults in the file of a node that a test does not run (S32)."""

from msgspec import structs

from metadata.applying import apply, broker_entries
from metadata.commands import StoreFileDefaults


def state_also(monkeypatch, **file: str) -> None:
    """Let the images have the statement of a node 9 that is down, which is cheaper than to run it."""

    def store(image, index, command):
        files = {9: {name.replace("_", "."): value for name, value in file.items()}, **image.file_defaults}
        return broker_entries.store_file_defaults(structs.replace(image, file_defaults=files), index, command)

    monkeypatch.setitem(apply._HANDLERS, StoreFileDefaults, store)
