"""A plan: the steps that make a cluster match the files, and the differences that no step removes."""

from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import NamedTuple

from cli.applying.places import Problems
from cli.changes.questions import Changes, gist, read_consequences
from cli.client.http_client import HttpClient, RequestFailure
from cli.client.login import Login
from cli.terminal.failure import ExitCode
from cli.terminal.plain_text import printable
from cli.terminal.rendering import count
from kraft_log.api_types import Consequence
from metadata.access.acls import Operation, ResourceType


class Right(NamedTuple):
    operation: Operation
    resource_type: ResourceType
    name: str


@dataclass(frozen=True, kw_only=True)
class Step:
    """One change of the cluster. Two steps are equal if a yes to one of them is a yes to the other."""

    action: str
    name: str
    title: str
    lines: Sequence[str] = ()
    facts: Mapping[str, object] = field(default_factory=dict)
    """What `title` and `lines` say, for JSON."""
    changes: Changes = field(default=(), compare=False)
    """The requests that `run` sends, from which `judged` learns the next three fields."""
    is_destructive: bool = False
    gists: Sequence[Hashable] = ()
    warnings: Sequence[str] = field(default=(), compare=False)
    """The `gists` are compared in their place, because their counts change with each record that is written."""
    needs: Sequence[Right] = ()
    """The permissions that the step needs on topics, groups or the cluster's settings."""
    run: Callable[[], object] = field(compare=False)

    def document(self) -> dict[str, object]:
        shown = {"action": self.action, "name": self.name, "title": self.title, **self.facts}
        return shown | {"is_destructive": self.is_destructive, "warnings": list(self.warnings)}


def judged(client: HttpClient, steps: Sequence[Step]) -> list[Step]:
    """Return the steps with their consequences. The node is asked about all steps at once."""
    step_indexes = [index for index, step in enumerate(steps) for _ in step.changes]
    of_steps = [list[Consequence]() for _ in steps]
    for consequence in read_consequences(client, [change for step in steps for change in step.changes]):
        for index in {step_indexes[change_index] for change_index in consequence["change_indexes"]}:
            of_steps[index].append(consequence)
    return [
        replace(
            step,
            is_destructive=any(consequence["is_destructive"] for consequence in found),
            gists=list(map(gist, found)),
            warnings=[*(consequence["sentence"] for consequence in found), *step.warnings],
        )
        for step, found in zip(steps, of_steps, strict=True)
    ]


class Drift(NamedTuple):
    """A difference between the cluster and the files that `kraft apply` leaves as it is."""

    kind: str
    name: str
    text: str


@dataclass(frozen=True)
class Plan:
    cluster_id: str
    steps: Sequence[Step]
    drift: Sequence[Drift] = field(compare=False)

    def document(self) -> dict[str, object]:
        steps = [step.document() for step in self.steps]
        return {"cluster_id": self.cluster_id, "steps": steps, "drift": [drift._asdict() for drift in self.drift]}

    def lines(self, cluster: str) -> list[str]:
        """Return the plan as text. `cluster` is the words that name the cluster."""
        if not self.steps and not self.drift:
            return [f"Nothing to do: {cluster} matches the files."]
        return [printable(line) for line in self._lines(cluster)]

    def _lines(self, cluster: str) -> Iterator[str]:
        yield f"Plan for {cluster}: {count(len(self.steps), 'step')}"
        for step in self.steps:
            yield f"{'!' if step.is_destructive else '*'} {step.title}"
            yield from (f"    {line}" for line in (*step.lines, *step.warnings))
        if self.drift:
            yield "Drift, which stays as it is:"
            yield from (f"  {drift.kind} {drift.name}: {drift.text}" for drift in self.drift)


class Planning:
    """What the parts of one plan share. Its methods may be called in several threads."""

    def __init__(self, client: HttpClient, *, is_dry_run: bool) -> None:
        self.client = client
        self.problems = Problems(ExitCode.CONFLICT)
        self.drift: list[Drift] = []
        self.is_dry_run = is_dry_run

    @property
    def principal(self) -> str | None:
        """The principal of the user who applies the files, or None if only the nodes know it."""
        login = self.client.server.access.login
        return f"User:{login.user}" if isinstance(login, Login) else None

    @cached_property
    def is_unlimited(self) -> bool:
        """Whether it is certain that no ACL hides or refuses anything to this user."""
        try:
            if self.client.api.get_access_control()["control"] != "on":
                return True
            if self.principal is None:
                return False
            asked = self.client.api.check_acls(principal=self.principal, operation="ALTER", resource_type="CLUSTER")
        except RequestFailure as failure:
            if failure.exit_code is not ExitCode.DENIED:
                raise
            return False
        return asked["is_super_user"]

    def rehearse(self, validate: Callable[[], object]) -> None:
        """Let the cluster check a change without making it. A dry run needs no permission for the change."""
        try:
            validate()
        except RequestFailure as failure:
            self.refuse(failure)

    def refuse(self, failure: RequestFailure) -> None:
        """Raise the refusal of a rehearsal, unless it only denies a change to the user of a dry run."""
        if not (self.is_dry_run and failure.exit_code is ExitCode.DENIED):
            raise failure
