"""The controller's verdicts on a log directory (`directory_proofs.py`); their numbers are stored and sent."""

from enum import IntEnum


class DirectoryTrust(IntEnum):
    """How far a log directory can be trusted. A verdict up to STALE also has the consequences of all lower verdicts."""

    FITS = 0
    """The directory is as the cluster expects.

    A folder that the metadata lacks was deleted or moved, so it is deleted.
    """
    UNPROVEN = 1
    """The directory has no proof, or its broker last ran without it. Folders that the metadata lacks are set aside."""
    RECOVERED = 2
    """The directory's logs may have another history, so each is compared with its leader's log by content first."""
    STALE = 3
    """The directory is older than the broker's last registration, so its replicas are neither in sync nor eligible."""
    AHEAD = 4
    """The directory has seen metadata that the quorum lacks. The cluster serves nothing until an operator decides."""
