"""Each setting that counts bytes takes a unit, whatever its name ends with."""

import pytest

from broker.configuration.units import without_unit

CLEANER_RATE = "log.cleaner.io.max.bytes.per.second"


@pytest.mark.parametrize(
    ("key", "value", "plain"),
    [
        (CLEANER_RATE, "50MB", "50000000"),
        (CLEANER_RATE, "1.7976931348623157E308", "1.7976931348623157E308"),
        ("log.scrub.max.bytes.per.second", "0", "0"),
        ("follower.replication.throttled.rate", "10MiB/s", "10485760"),
        ("log.cleaner.dedupe.buffer.size", "64MiB", "67108864"),
        ("group.max.size", "5k", "5k"),
    ],
)
def test_sizes_and_rates_take_units_and_kafkas_numbers_stay(key, value, plain):
    assert without_unit(key, value) == plain
