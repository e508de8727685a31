"""The health, the readiness and the metrics of one `kraft work`, from its parts' reports. None shows a record."""

import json
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from kraft_log._clock import monotonic
from kraft_log.core.vitals import Report

PROBLEM_S_MAX: Final = 60.0
"""For how long a part may be unable to do its work, as during a failover, and still be healthy."""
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


@dataclass(slots=True)
class _State:
    """What all processes of a part have reported so far."""

    places: tuple[str, ...]
    added_s: float
    report: Report
    reported_s: float
    reached_s: dict[str, float] = field(default_factory=dict)
    milestones: set[str] = field(default_factory=set)
    has_crashed: bool = False

    def silence_s(self, place: str) -> float:
        return monotonic() - self.reached_s.get(place, self.added_s)

    def start_lacks(self) -> list[str]:
        """Return what the part has never done, although it must before it is ready."""
        lacks = [f"it has not reached the {place} yet" for place in self.places if place not in self.reached_s]
        return lacks if "started" in self.milestones else ["it has not started yet", *lacks]

    def unready_reasons(self) -> list[str]:
        barring = [problem.text for problem in self.report.problems.values() if problem.bars_readiness]
        lacks = self.start_lacks()
        return barring or (lacks and [*lacks, *(problem.text for problem in self.report.problems.values())])

    def unhealthy_reasons(self) -> list[str]:
        reasons = ["its process fails to start: see the command's log"] if self.has_crashed else []
        problems = self.report.problems.values()
        if "worked" not in self.milestones:
            return reasons + (
                [problem.text for problem in problems] or self.start_lacks() or ["it has had no success yet"]
            )
        reasons += [problem.text for problem in problems if monotonic() >= problem.since_s + PROBLEM_S_MAX]
        silent = [place for place in self.places if self.silence_s(place) > PROBLEM_S_MAX]
        return reasons + [f"it has not reached the {place} for {self.silence_s(place):.0f} s" for place in silent]


class Health:
    """The latest reports of the command's parts. Any thread may call it."""

    def __init__(self) -> None:
        self._states: dict[Part, _State] = {}

    def add(self, part: Part, *, has_database: bool) -> None:
        places = ("cluster", "database") if has_database else ("cluster",)
        self._states[part] = _State(places, monotonic(), Report({}, {}, {}, frozenset()), monotonic())

    def note(self, part: Part, report: Report) -> None:
        """Keep a report. A new process of the part has not reached anything yet, so the former times stay."""
        state = self._states[part]
        state.report = report
        state.reported_s = monotonic()
        state.reached_s = state.reached_s | report.reached_s
        state.milestones |= report.milestones

    def note_crash(self, part: Part, *, has_crashed: bool) -> None:
        """Note whether a part's latest process has failed to start. Its error may quote the application's data."""
        self._states[part].has_crashed = has_crashed

    def problems(self) -> list[str]:
        """Return why the command is not healthy."""
        return _lines({part: state.unhealthy_reasons() for part, state in self._states.items()})

    def unready_reasons(self) -> list[str]:
        return _lines({part: state.unready_reasons() for part, state in self._states.items()})

    def metrics(self) -> str:
        """Return all series in Prometheus' text format. A figure that is not current is left out."""
        series = [("kraft_work_healthy", "", float(not self.problems()))]
        for part, state in self._states.items():
            labels = f'{{part="{part.kind}",name={json.dumps(part.name, ensure_ascii=False)}}}'
            series += [
                (f"kraft_work_{place}_silence_seconds", labels, state.silence_s(place)) for place in state.places
            ]
            if monotonic() < state.reported_s + PROBLEM_S_MAX:
                series += [(f"kraft_work_{name}", labels, value) for name, value in state.report.figures.items()]
        lines = []
        for metric, meaning in METRICS.items():
            if values := [f"{name}{labels} {round(value, 3)}" for name, labels, value in series if name == metric]:
                lines += [f"# HELP {metric} {meaning}", f"# TYPE {metric} gauge", *values]
        return "".join(f"{line}\n" for line in lines)


def _lines(reasons: dict[Part, list[str]]) -> list[str]:
    return [f"{part.kind} {part.name}: {text}" for part, texts in reasons.items() for text in dict.fromkeys(texts)]
