"""Unpacks the project's own tar files on every supported Python."""

import tarfile
from pathlib import Path


def extract_all(archive: tarfile.TarFile, folder: Path | str) -> None:
    """Python 3.12 warns without a filter, and the releases before 3.11.4 refuse the argument `filter`."""
    archive.extraction_filter = getattr(tarfile, "data_filter", None)
    archive.extractall(folder)
