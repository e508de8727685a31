"""The problems that `kraft doctor` reports, each with advice on how to solve it."""

from typing import Any, NamedTuple

RENEWAL = (
    "renew it on the machine that has the cluster's certificate authority, "
    "with the command that created the cluster, such as kraft init"
)


class Finding(NamedTuple):
    """One problem, with advice for the operator.

    `check` is one of `CHECKS`. `node_id` is None if the problem concerns the whole cluster or this machine.
    """

    check: str
    problem: str
    advice: str = ""
    node_id: int | None = None

    @classmethod
    def of_text(cls, check: str, text: str, node_id: int | None = None) -> "Finding":
        """Create a finding from a node's message, which has the form `what is wrong: what to do`."""
        problem, _, advice = text.partition(": ")
        return cls(check, problem, advice, node_id)

    @property
    def text(self) -> str:
        return f"{self.problem}: {self.advice}" if self.advice else self.problem

    @property
    def subject(self) -> tuple[int | None, str]:
        """The node's id and the problem's first word, which for a finding about a setting is the setting's key.

        `kraft doctor` compares subjects to report a setting only once if both the file and the running node show it.
        """
        return self.node_id, self.problem.partition(" ")[0].partition("=")[0]

    def document(self) -> dict[str, Any]:
        return self._asdict()


CHECKS = ("settings", "names", "listeners", "clocks", "limits", "disks", "certificates", "versions", "cluster")
"""The names of the checks, in the order of the report. Findings of the earlier checks often explain the later ones."""
