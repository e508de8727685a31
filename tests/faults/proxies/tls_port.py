"""Checks that a forgotten `https://` sends no login to a real proxy's TLS port (N2)."""

import contextlib
import os
import subprocess
from urllib.parse import urlsplit

import pytest

from kraft_log import Client, KraftError
from tests.faults.harness.cluster import KRAFT, OPERATION_S
from tests.python.harness.both_clients import LossyProxy


def check_forgotten_scheme(url):
    parts = urlsplit(url)
    with contextlib.closing(LossyProxy(parts.port)) as wire:
        address = wire.address + parts.path
        with Client(address, token="made-up") as kraft, pytest.raises(KraftError, match=f"write https://{address}"):
            kraft.send("t", "a")
        command, login = [KRAFT, "-b", address, "topic", "list"], {"KRAFT_USER": "a", "KRAFT_PASSWORD": "made-up"}
        ended = subprocess.run(command, env=os.environ | login, capture_output=True, check=False, timeout=OPERATION_S)
        assert f"write https://{address}" in ended.stderr.decode()
        assert b"GET " in wire.sent
        assert b"authorization" not in wire.sent.lower()
