"""Ctrl-C ends a command without a message, wherever it arrives."""

import signal
import warnings

import pytest

from cli.terminal.interruption import Interruption


def test_ctrl_c_before_the_first_step_of_a_coroutine_causes_no_warning():
    async def fetch():
        pass

    def interrupted():
        with Interruption():
            return fetch(), signal.raise_signal(signal.SIGINT)

    former_handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            with pytest.raises(KeyboardInterrupt):
                interrupted()
    finally:
        signal.signal(signal.SIGINT, former_handler)
    assert caught == []
