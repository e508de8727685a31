"""A problem that an operator can solve, and how."""

from typing import Any, NamedTuple

RENEWAL = "renew it where the authority is, with the command that made the cluster, such as kraft init"


class Finding(NamedTuple):
    """`check` is one of `CHECKS`; `node_id` None: it is about the cluster or this machine."""

    check: str
    problem: str
    advice: str = ""
    node_id: int | None = None

    @classmethod
    def of_text(cls, check: str, text: str, node_id: int | None = None) -> "Finding":
        """From a message as nodes write them: `what is wrong: what to do`."""
        problem, _, advice = text.partition(": ")
        return cls(check, problem, advice, node_id)

    @property
    def text(self) -> str:
        return f"{self.problem}: {self.advice}" if self.advice else self.problem

    @property
    def subject(self) -> tuple[int | None, str]:
        """The node and the first word, which is the key for a finding about a setting."""
        return self.node_id, self.problem.partition(" ")[0].partition("=")[0]

    def document(self) -> dict[str, Any]:
        return self._asdict()


CHECKS = ("settings", "names", "listeners", "clocks", "limits", "disks", "certificates", "versions", "cluster")
"""In the order of the report: the first often explain the later ones."""
