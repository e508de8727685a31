"""No decision of a log rests on a header or a marker whose CRC was not checked (S18, S21, T1)."""

import os
from random import Random

import pytest

from tests.logstore.damage.flipped_headers import CONFIGS, OPERATIONS, STARTS, check, subject_of

SEED = int(os.environ.get("KRAFT_TEST_SEED", "0"))
SAMPLE = 2

pytestmark = [pytest.mark.parametrize("start", STARTS), pytest.mark.parametrize("kind", CONFIGS)]


def test_s18_a_sample_of_flipped_bits_changes_no_result(kind, start):
    subject, rng = subject_of(kind, start), Random(f"{SEED} {kind} {start}")
    flips = subject.flips()
    for operation in OPERATIONS:
        for flip in rng.sample(flips, SAMPLE):
            check(subject, operation, flip)


@pytest.mark.regression
@pytest.mark.parametrize("operation", OPERATIONS)
def test_s18_a_flipped_bit_in_any_field_changes_no_result(kind, start, operation):
    subject = subject_of(kind, start)
    for flip in subject.flips():
        check(subject, operation, flip)
