"""The store for a URL."""

import os
from collections.abc import Mapping

from archive.folder_store import FolderStore
from archive.s3_store import S3Store
from archive.store import Store
from archive.store_url import FolderUrl, S3Url


def open_store(url: FolderUrl | S3Url, environment: Mapping[str, str] = os.environ) -> Store:
    """The store at a URL, without any request yet; raises StoreError if S3's library or keys are missing."""
    return FolderStore(url.path) if isinstance(url, FolderUrl) else S3Store(url, environment)
