"""Brokers are on one machine if the other nodes reach them at the same host, unless their racks differ."""

import pytest

from metadata.locations import location_of, spread_of


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("127.0.0.1", "localhost"),
        ("127.0.0.1", "127.0.0.2"),
        ("::1", "LocalHost"),
        ("db1.example.com", "DB1.example.com."),
        ("fd00::1", "FD00:0:0::1"),
    ],
)
def test_spellings_of_one_host_are_one_machine(one, other):
    assert location_of(None, other) == location_of(None, one)


@pytest.mark.parametrize("other", ["10.0.0.2", "db1", "127.0.0.1"])
def test_other_hosts_are_other_machines(other):
    assert location_of(None, other) != location_of(None, "10.0.0.1")


def test_a_rack_separates_brokers_that_one_address_hides():
    locations = {1: location_of("a", "10.0.0.1"), 2: location_of("b", "10.0.0.1"), 3: location_of("b", "10.0.0.1")}
    assert spread_of([1, 2, 3], locations) == (2, 2)
