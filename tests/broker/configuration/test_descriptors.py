"""A node raises its limit of file descriptors and fits its caps of connections and open files into it."""

import subprocess
import sys

import pytest

from broker.configuration.config import load_config
from broker.configuration.descriptors import OTHERS, fit_to_limit, has_room_for_connections

DEFAULTS = load_config(None, {}, [])[0]


def test_caps_that_fit_stay_as_they_are():
    warnings: list[str] = []
    wanted = DEFAULTS.max_connections + DEFAULTS.log_max_open_files + OTHERS
    assert DEFAULTS is fit_to_limit(DEFAULTS, wanted, warnings)
    assert warnings == []


@pytest.mark.parametrize("limit", [OTHERS + 32, 512, 1024, 4096, 11_349])
def test_a_low_limit_lowers_the_caps_with_a_warning_of_one_line(limit):
    warnings: list[str] = []
    config = fit_to_limit(DEFAULTS, limit, warnings)
    assert config.max_connections + config.log_max_open_files + OTHERS <= limit
    assert 16 <= config.log_max_open_files <= DEFAULTS.log_max_open_files
    assert 16 <= config.max_connections <= DEFAULTS.max_connections
    (warning,) = warnings
    assert "\n" not in warning
    assert f"max.connections={config.max_connections} and log.max.open.files={config.log_max_open_files}" in warning


def test_descriptors_that_connections_do_not_need_are_left_for_files():
    config = load_config(None, {}, ["max.connections=100", "log.max.open.files=5000"])[0]
    config = fit_to_limit(config, 1100 + OTHERS, [])
    assert (config.max_connections, config.log_max_open_files) == (100, 1000)


@pytest.mark.ci
def test_the_soft_limit_is_raised_to_the_hard_one():
    """In another process, since a lowered hard limit cannot be raised again."""
    program = (
        "import resource; from broker.configuration.descriptors import raise_limit\n"
        "resource.setrlimit(resource.RLIMIT_NOFILE, (64, 512))\n"
        "print(raise_limit(), resource.getrlimit(resource.RLIMIT_NOFILE))"
    )
    found = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert found.stdout == "512 (512, 512)\n"


@pytest.mark.parametrize(("limit", "has_room"), [(100_000, True), (8_000, False)])
def test_a_higher_limit_on_connections_helps_only_if_descriptors_are_left(limit, has_room):
    for config in DEFAULTS, fit_to_limit(DEFAULTS, limit, []):
        assert has_room_for_connections(config, limit) == has_room
