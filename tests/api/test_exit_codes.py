"""The exit code of a node that fails while it runs. systemd does not restart a node after code 2."""

from unittest.mock import Mock

import pytest

from api import server


@pytest.mark.parametrize(("error", "code"), [(server.ConfigError("of another cluster"), 2), (ValueError("a bug"), 1)])
def test_only_a_wrong_configuration_or_directory_ends_a_running_node_with_2(monkeypatch, error, code):
    monkeypatch.setattr("os._exit", exit_now := Mock())
    server._Process.exit_if_failed(Mock(_node=Mock(failure=error)))
    exit_now.assert_called_once_with(code)
