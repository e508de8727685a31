"""Opens the store that a URL names: a folder or an S3 bucket."""

import os
from collections.abc import Mapping
from typing import Final

from archive.folder_store import FolderStore
from archive.s3_store import S3Store
from archive.store import RetryLimits, Store
from archive.store_url import FolderUrl, S3Url

NODE_RETRY_LIMITS: Final = RetryLimits(5.0)
"""How long a node repeats a request to the store before the request fails.

It is short because the node's own loops try again for ever, and readers and health must learn the cause soon.
"""


def open_store(
    url: FolderUrl | S3Url,
    environment: Mapping[str, str] = os.environ,
    *,
    retry_limits: RetryLimits = NODE_RETRY_LIMITS,
    is_private: bool = False,
) -> Store:
    """Return the store at a URL, without sending a request. Raises StoreError if S3's library or keys are missing.

    With `is_private`, only their owner can read the new files of a folder.
    """
    if isinstance(url, FolderUrl):
        return FolderStore(url.path, is_private=is_private)
    return S3Store(url, environment, retry_limits)
