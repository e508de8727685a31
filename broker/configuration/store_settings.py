"""The settings of the cluster's store."""

import os
from dataclasses import dataclass

from broker.configuration.config_values import Integer, boolean
from broker.configuration.declaration import setting
from metadata.integers import MAX_INT32


def store_url(text: str) -> str:
    """Parse `remote.storage.url`: return a store's URL, a folder's absolute path, or "" if there is no store."""
    if "://" not in text and not text.lower().startswith("s3:") and "\0" not in text:
        return text and os.path.abspath(text)  # noqa: PTH100 - it also removes `..`, without following links
    from archive.store_url import parse_store_url  # noqa: PLC0415 - a cluster without a store imports nothing of it

    try:
        parse_store_url(text)
    except ValueError as error:
        raise ValueError(f"the URL of remote storage: {error}") from None
    return text


# fmt: off
@dataclass(frozen=True, slots=True, kw_only=True)
class RemoteSettings:
    url: str = setting(
        "remote.storage.url", store_url, "",
        "The cluster's remote storage, the same on all nodes: a shared folder, or object storage as "
        "`s3://BUCKET/PREFIX?endpoint=URL&region=NAME`.", default_text="none", kind="url",
    )
    stores_new_topics: bool = setting(
        "log.remote.storage.enable", boolean, default=True,
        meaning="The value of `remote.storage.enable` for new topics that do not set it.",
        default_text="`true` with `remote.storage.url`",
    )
    checkpoint_interval_ms: int = setting(
        "remote.checkpoint.interval.ms", Integer(100, MAX_INT32), 300_000,
        "How often the cluster writes a checkpoint to remote storage. If the whole cluster is lost, so is what was "
        "written after the last checkpoint.",
    )
# fmt: on
