"""Plans the ACLs of the users that the files name.

No step lets a client do more than it may either before or after the whole run. So all new ACLs come first, with the
denies in front. Then the old allows go, and the old denies last. An ACL also stays if its resource would be open to
everyone without it.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property, partial
from itertools import groupby
from typing import NamedTuple

from broker.access.acl_changes import commands_of
from cli.access.acl_words import (
    Resource,
    sentence,
    stored_acl,
    user_text,
    wanted_text,
    who,
    why_unmatched,
)
from cli.access.copied_rules import acl_document
from cli.applying.places import Place
from cli.applying.plan import Drift, Planning, Right, Step
from cli.applying.wanted import WantedAcl, WantedUser
from cli.client.http_client import HttpClient
from cli.client.smaller_requests import ask_in_parts
from cli.node_settings.access_settings import read_access_files
from cli.terminal.rendering import count
from kraft_log.api_types import AclData
from kraft_log.core.requests.session import CALLS
from metadata.access.acl_rules import AclRules, covering_patterns
from metadata.access.acl_set import NO_ACLS
from metadata.access.acls import (
    ANY_NAME,
    CLUSTER_NAME,
    Acl,
    Operation,
    Permission,
    ResourceType,
)
from metadata.access.file_access import acl_settings
from metadata.access.rule_flaws import Flaw, acl_flaw, case_flaw, worst


class AclSteps(NamedTuple):
    additions: list[Step]
    removals: list[Step]


def flaw_text(rule: str, flaw: Flaw | None, *, is_literal: bool) -> str | None:
    """Return why the cluster refuses an ACL or a quota with this flaw, or None if it does not."""
    if flaw is None or (flaw.is_legal and is_literal):
        return None
    if flaw.is_legal:
        return f"{flaw.text}; if you mean exactly that name, add literal = true"
    return f"this {rule} could never apply, because {flaw.text}"


def fits_in_file(row: AclData) -> bool:
    """Whether a file can have this ACL. Any other, such as one that never applies, is neither exported nor removed."""
    is_cluster_prefix = (row["resource_type"], row["pattern_type"]) == ("CLUSTER", "PREFIXED")
    return not why_unmatched(row) and not is_cluster_prefix


class AclPlanner:
    def __init__(self, planning: Planning, users: Mapping[str, WantedUser], *, removes_denies: bool) -> None:
        self._planning = planning
        self._client = planning.client
        self._users = users
        self._removes_denies = removes_denies
        self._present: set[Acl] = set()
        self._added: list[Acl] = []
        self._removed: list[Acl] = []

    def plan(self) -> AclSteps:
        if self._users:
            with self._planning.problems.at(self._place):
                return self._steps()
        return AclSteps([], [])

    @property
    def _place(self) -> Place:
        """The place of a problem that concerns all users."""
        return Place(next(iter(self._users.values())).place.file, ("users",))

    def _steps(self) -> AclSteps:
        rows = self._client.api.list_acls()["data"]
        self._present = set(map(stored_acl, rows))
        wanted = {entry.acl: entry for user in self._users.values() for acls in user.acls.values() for entry in acls}
        new = [entry for acl, entry in wanted.items() if acl not in self._present]
        self._added = sorted((entry.acl for entry in new), key=lambda acl: (acl.entry.permission, acl.entry.principal))
        owned = {stored_acl(row) for row in rows if row["principal"] in self._users and fits_in_file(row)}
        self._removed = self._removable(owned - wanted.keys())
        additions = [self._addition(new)] if new else []
        by_user = groupby(self._removed, key=lambda acl: (acl.entry.permission, acl.entry.principal))
        return AclSteps(additions, [self._removal(principal, list(acls)) for (_, principal), acls in by_user])

    # -- additions

    def _addition(self, new: Sequence[WantedAcl]) -> Step:
        problems = self._planning.problems
        users = {row["user_name"] for row in self._client.api.list_users()["data"]}
        by_lower_case = {name.lower(): name for name in users}

        def flaw_of(acl: Acl) -> Flaw | None:
            name = user_text(acl.entry.principal)
            meant = None if name in users else by_lower_case.get(name.lower())
            return worst(acl_flaw(acl), None if meant is None else case_flaw(name, meant))

        refusals = {(place, flaw_text("ACL", flaw_of(acl), is_literal=is_literal)) for acl, place, is_literal in new}
        for place, text in refusals:
            if text:
                problems.add(place, text)
        denied = {acl.entry.principal: place for acl, place, _ in new if acl.entry.permission is Permission.DENY}
        for principal, place in denied.items():
            if self._is_super_user(principal):
                problems.add(place, f"no ACL limits {who(principal)}: first remove it from super.users on the nodes")
        state = self._client.api.get_access_control()
        if state["control"] == "off" and not state["is_stored"]:
            text = "the cluster has no access control, so ACLs would do nothing: run kraft acl enforce report first"
            problems.add(self._place, text)
        return Step(
            action="add_acls",
            name="",
            title=f"Add {count(len(self._added), 'ACL')}",
            lines=[sentence(acl_document(acl)) for acl in self._added],
            facts={"acls": list(map(acl_document, self._added))},
            changes=[
                CALLS.batch_create_acls({"data": list(map(acl_document, some))}) for some in commands_of(self._added)
            ],
            run=partial(_add, self._client, self._added, is_literal=any(entry.is_literal for entry in new)),
        )

    def _is_super_user(self, principal: str) -> bool:
        decision = self._client.api.check_acls(principal=principal, operation="ALTER", resource_type="CLUSTER")
        return decision["is_super_user"]

    # -- removals

    def _removable(self, unwanted: Iterable[Acl]) -> list[Acl]:
        """Return the ACLs to remove, in the order of their removal, and report the others as drift."""
        remaining = Counter(acl.pattern for acl in (*self._present, *self._added))
        removed = []
        # Of several ACLs that close a resource, the last stays. That is a deny if there is one, and not `all`.
        for acl in sorted(unwanted, key=lambda acl: (-acl.entry.permission, acl.entry.operation, acl)):
            remaining[acl.pattern] -= 1
            if acl.entry.permission is Permission.DENY and not self._removes_denies:
                reason = "only --remove-denies removes a deny"
            elif not any(remaining[pattern] for pattern in covering_patterns(acl.pattern)) and self._allows_everyone:
                reason = "without this last ACL, allow.everyone.if.no.acl.found would open the resource: add another"
            else:
                removed.append(acl)
                continue
            remaining[acl.pattern] += 1
            text = f"`{sentence(acl_document(acl))}` stays, because {reason}"
            self._planning.drift.append(Drift("user", user_text(acl.entry.principal), text))
        return sorted(removed, key=lambda acl: (-acl.entry.permission, acl.entry.principal, acl))

    @cached_property
    def _allows_everyone(self) -> bool:
        """Whether some node may open a resource without ACLs to everyone. A node that can't be asked counts as one."""
        files, unread = read_access_files(self._client)
        return bool(unread) or any(acl_settings(file).allows_everyone for file in files.values())

    def _removal(self, principal: str, acls: Sequence[Acl]) -> Step:
        noun = "deny" if acls[0].entry.permission is Permission.DENY else "ACL"
        return Step(
            action="remove_acls",
            name=user_text(principal),
            title=f"Remove {count(len(acls), noun, 'denies' if noun == 'deny' else None)} of {who(principal)}",
            lines=[sentence(acl_document(acl)) for acl in acls],
            facts={"acls": list(map(acl_document, acls))},
            changes=[CALLS.delete_acls(**acl_document(acl)) for acl in acls],
            run=partial(_remove, self._client, acls),
        )

    # -- the user who applies

    def check_own_rights(self, needed: Iterable[Right]) -> None:
        """Refuse ACLs that take a permission from the user who applies, if this run or the next one needs it.

        The nodes refuse only the loss of `alter` on the cluster, but they do so for every kind of login.
        """
        principal = self._planning.principal
        if not (self._added or self._removed) or principal is None or self._planning.is_unlimited:
            return
        present = NO_ACLS.changed(added=self._present)
        before = AclRules(present, allow_if_no_acl=self._allows_everyone)
        after = AclRules(
            present.changed(added=self._added, removed=self._removed), allow_if_no_acl=self._allows_everyone
        )
        of_cluster = (Operation.ALTER, Operation.DESCRIBE, Operation.DESCRIBE_CONFIGS)
        may_alter = Right(Operation.ALTER, ResourceType.CLUSTER, CLUSTER_NAME)
        if not before.decide_any_way(principal, ANY_NAME, *may_alter).is_allowed:
            if not self._planning.is_dry_run:  # after a dry run, another user may apply the files
                self._planning.problems.add(self._place, "changing ACLs needs alter on the cluster", is_denied=True)
            return
        for right in (*(Right(operation, ResourceType.CLUSTER, CLUSTER_NAME) for operation in of_cluster), *needed):
            had, has = (rules.decide_any_way(principal, ANY_NAME, *right).is_allowed for rules in (before, after))
            if had and not has:
                lost = wanted_text(right.operation.name, Resource(right.resource_type.name, right.name))
                place = self._users[principal].place if principal in self._users else self._place
                advice = "allow that in the files, or let another administrator apply them"
                self._planning.problems.add(
                    place, f"{who(principal)} would be locked out, and could not {lost}: {advice}"
                )
                return


def _add(client: HttpClient, acls: Sequence[Acl], *, is_literal: bool) -> None:
    """Add ACLs whose denies come first.

    The cluster's own ACLs go together into the first request. With `allow.everyone.if.no.acl.found`, the first of them
    closes the cluster, and so would lock out the user whose allow came later.
    """
    for some in commands_of(sorted(acls, key=lambda acl: acl.pattern.resource_type is not ResourceType.CLUSTER)):
        call = CALLS.batch_create_acls({"data": list(map(acl_document, some))}, literal=is_literal or None)
        ask_in_parts(client, call, repeatable=True)


def _remove(client: HttpClient, acls: Sequence[Acl]) -> None:
    for acl in acls:
        client.api.using(repeatable=True).delete_acls(**acl_document(acl))
