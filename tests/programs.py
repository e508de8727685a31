"""Skips a test on a machine that lacks a program which the test runs."""

import shutil

import pytest


def skip_without(program: str) -> None:
    __tracebackhide__ = True  # pytest then reports the line of the caller
    if shutil.which(program) is None:
        pytest.skip(f"needs the program {program}")
