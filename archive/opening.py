"""The store for a URL."""

import os
from collections.abc import Mapping
from typing import Final

from archive.folder_store import FolderStore
from archive.s3_store import S3Store
from archive.store import Patience, Store
from archive.store_url import FolderUrl, S3Url

NODE_PATIENCE: Final = Patience(5.0)
"""Short, because a node's own loops go on trying for ever, and its readers and health must learn the cause soon."""


def open_store(
    url: FolderUrl | S3Url, environment: Mapping[str, str] = os.environ, *, patience: Patience = NODE_PATIENCE
) -> Store:
    """The store at a URL, without any request yet; raises StoreError if S3's library or keys are missing."""
    return FolderStore(url.path) if isinstance(url, FolderUrl) else S3Store(url, environment, patience)
