"""The controller's verdicts on a log directory (`directory_proofs.py`); their numbers are stored and sent."""

from enum import IntEnum


class Verdict(IntEnum):
    """How far a directory can be trusted. Each verdict up to STALE has the consequences of the lower ones too."""

    FITS = 0
    """It is what the cluster believes. A folder that the metadata lacks was deleted or moved, and is deleted."""
    UNPROVEN = 1
    """It has no proof, or its broker last ran without it. Folders that the metadata lacks are set aside."""
    RECOVERED = 2
    """Its logs may be of another history, so each is compared with the leader's by content before it follows."""
    STALE = 3
    """It is older than the broker's last registration. Its replicas are neither in sync nor eligible."""
    AHEAD = 4
    """It has seen metadata that the quorum lacks. The cluster serves nothing until an operator decides."""
