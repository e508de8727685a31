"""The health and the metrics of one `kraft work`, from the reports of its parts. Neither shows a record's content."""

import json
from typing import Final, NamedTuple

from kraft_log._clock import monotonic
from kraft_log.core.vitals import Report

SILENCE_S_MAX: Final = 60.0
"""For how long a part may fail to reach the cluster or its database, as during a failover, and still be healthy."""
METRICS: Final = {
    "kraft_work_healthy": "1 if the health check passes, and otherwise 0.",
    "kraft_work_cluster_silence_seconds": "The time since this part last reached the cluster.",
    "kraft_work_database_silence_seconds": "The time since this part last reached its database.",
    "kraft_work_outbox_oldest_age_seconds": "The age of the outbox's oldest row that is due, or 0.",
    "kraft_work_outbox_waiting_rows": "The rows that the relay is sending, or will send next.",
    "kraft_work_outbox_failed_rows": "The rows that wait for a retry or a drop.",
    "kraft_work_inbox_parked_records": "The records that the inbox has parked.",
    "kraft_work_inbox_oldest_age_seconds": "The age of the inbox's oldest parked record, or 0.",
}


class Part(NamedTuple):
    """The worker, the relay or the inbox of this command."""

    kind: str
    name: str


class Health:
    """The latest reports of the command's parts. Any thread may call it."""

    def __init__(self) -> None:
        self._reports: dict[Part, tuple[Report, float]] = {}
        self._crashes: dict[Part, str] = {}

    def add(self, part: Part, *, has_database: bool) -> None:
        """Begin to watch a part. Until its first success, its silence counts from now."""
        now_s = monotonic()
        places = ("cluster", "database") if has_database else ("cluster",)
        self._reports[part] = Report(dict.fromkeys(places, now_s), {}, {}), now_s

    def note(self, part: Part, report: Report) -> None:
        """Keep a report. A new process of the part has not reached anything yet, so the former times stay."""
        former, _ = self._reports[part]
        reached_s = {place: max(time_s, report.reached_s.get(place, 0)) for place, time_s in former.reached_s.items()}
        self._reports[part] = Report(reached_s, report.problems, report.figures), monotonic()

    def note_crash(self, part: Part, *, has_crashed: bool) -> None:
        """Note whether a part's latest process has failed to start. Its error may quote the application's data."""
        if has_crashed:
            self._crashes[part] = "its process fails to start: see the command's log"
        else:
            self._crashes.pop(part, None)

    def problems(self) -> list[str]:
        now_s = monotonic()
        found = list(self._crashes.items())
        for part, (report, _) in self._reports.items():
            found += [(part, text) for text in report.problems.values()]
            for place, time_s in report.reached_s.items():
                if now_s > time_s + SILENCE_S_MAX:
                    found.append((part, f"it has not reached the {place} for {now_s - time_s:.0f} s"))
        return [f"{part.kind} {part.name}: {text}" for part, text in found]

    def metrics(self) -> str:
        """Return all series in Prometheus' text format. A figure that is not current is left out."""
        now_s = monotonic()
        series = [("kraft_work_healthy", "", float(not self.problems()))]
        for part, (report, reported_s) in self._reports.items():
            labels = f'{{part="{part.kind}",name={json.dumps(part.name, ensure_ascii=False)}}}'
            for place, time_s in report.reached_s.items():
                series.append((f"kraft_work_{place}_silence_seconds", labels, now_s - time_s))
            if now_s < reported_s + SILENCE_S_MAX:
                series += [(f"kraft_work_{name}", labels, value) for name, value in report.figures.items()]
        lines = []
        for metric, meaning in METRICS.items():
            if values := [f"{name}{labels} {round(value, 3)}" for name, labels, value in series if name == metric]:
                lines += [f"# HELP {metric} {meaning}", f"# TYPE {metric} gauge", *values]
        return "".join(f"{line}\n" for line in lines)
