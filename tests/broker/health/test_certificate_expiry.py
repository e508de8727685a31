"""A node reports certificates that expire soon: as a notice first, and as a warning only shortly before the end."""

import asyncio
from types import SimpleNamespace

import pytest
from structlog.testing import capture_logs

from broker.health import certificate_expiry
from broker.health.certificate_expiry import CertificateExpiry
from runtime.tls.expiry import Lifetime

DAY_S = 86_400
NOW_S = 1_767_225_600  # 2026-01-01


def lifetime(days: float, left_days: float) -> Lifetime:
    return Lifetime(end_s=int(NOW_S + left_days * DAY_S), start_s=int(NOW_S + (left_days - days) * DAY_S))


def findings(lifetimes):
    return CertificateExpiry(lifetimes, 2, SimpleNamespace(wall_ms=lambda: 1000 * NOW_S)).findings()


@pytest.mark.parametrize(
    ("days", "left_days", "severities"),
    [
        (825, 30.1, []),
        (825, 29.9, ["notice"]),
        (825, 7.1, ["notice"]),
        (825, 6.9, ["warning"]),
        (1, 0.11, ["notice"]),
        (1, 0.09, ["warning"]),
        (1, -1, ["warning"]),
    ],
)
def test_a_warning_needs_both_the_last_week_and_the_last_tenth(days, left_days, severities):
    assert [one.condition.severity for one in findings({"peer link": [lifetime(days, left_days)]})] == severities


def test_a_short_lived_certificate_does_not_hide_the_end_of_its_authority():
    path = [lifetime(1, 0.5), lifetime(3650, 6), lifetime(7300, 4000)]
    own, authority = findings({"peer link": path, "listener SSL": path})
    assert (own.condition.severity, authority.condition.severity) == ("notice", "warning")
    assert own.text.startswith("the certificate of node 2 (peer link, listener SSL) expires on 2026-01-01 12:00 UTC: ")
    assert authority.text.startswith("the CA certificate of node 2 (peer link, listener SSL) expires on 2026-01-07 ")


async def test_the_log_has_a_line_a_day_until_the_renewal(monkeypatch):
    lifetimes, hours, log_hours = {"peer link": [lifetime(825, 31)]}, [0], []

    async def pass_an_hour(_):
        log_hours.extend(hours * (len(log) - len(log_hours)))
        hours[0] += 1
        if hours[0] == 80:
            lifetimes["peer link"] = [lifetime(825, 825)]
        if hours[0] == 200:
            raise asyncio.CancelledError

    monkeypatch.setattr(certificate_expiry, "asyncio", SimpleNamespace(sleep=pass_an_hour))
    clock = SimpleNamespace(wall_ms=lambda: 1000 * (NOW_S + 3600 * hours[0]))
    with capture_logs() as log, pytest.raises(asyncio.CancelledError):
        await CertificateExpiry(lifetimes, 1, clock).run()
    assert log_hours == [25, 49, 73]
    assert {(entry["event"], entry["log_level"]) for entry in log} == {("certificate expires", "warning")}
