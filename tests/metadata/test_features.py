"""A released feature keeps its metadata version, because nodes of two releases must agree on what a version allows."""

from metadata import features
from metadata.image import LATEST_METADATA_VERSION, LOWEST_SERVED_VERSION

RELEASED = {
    2: "ACCESS_CONTROL UNKNOWN_ERROR_CODES",
    3: "TRANSACTIONS",
    4: "AUTOMATIC_REPAIR GROUP_TYPES TIERED_STORAGE TIMELINES TOKEN_AUDIENCE",
    5: "LOG_LOSSES OFFSETS_AFTER_RECOVERY SOLE_VOTER_PRODUCER_ID_SKIP",
    6: "CLUSTER_HISTORY PRODUCER_ID_SKIP",
    7: "LOSS_DETAILS RACK_REPAIR RETURNED_REPLICAS",
    8: "DELETED_EPOCHS",
    12: "DAMAGE_REPAIR",
    13: "CAUTIOUS_DEFAULTS",
    16: "JOB_REFERENCES",
}
DECLARED = {name: version for name, version in vars(features).items() if name.isupper()}


def test_a_released_version_keeps_exactly_its_features():
    released = {name: version for version, names in RELEASED.items() for name in names.split()}
    assert released == DECLARED, "a new feature needs a version that no release has, and an entry in RELEASED"


def test_the_latest_version_is_that_of_the_newest_gate_or_the_lowest_served():
    assert max(LOWEST_SERVED_VERSION, *DECLARED.values()) == LATEST_METADATA_VERSION
