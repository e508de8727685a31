"""All ACLs of a cluster, as an immutable value with the indexes that a check of rights needs.

A change makes a new set that shares the unchanged parts, so whatever is computed from a set stays valid for that set.
The quorum's thread builds the sets and their indexes, so that checks on the node's loop need not build them.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from metadata.access.acls import ANY_NAME, Acl, PatternType, Permission, ResourceType

_EVERYBODY: Final = ""
"""The key, in place of a principal, under which the index has the ACLs of all principals together."""

_AclsByName = Mapping[str, tuple[Acl, ...]]


class _Patterns(NamedTuple):
    """The ACLs of one principal about one type of resource, by the name in their pattern."""

    literals: _AclsByName
    prefixes: _AclsByName
    prefix_lengths: tuple[int, ...]


_NO_PATTERNS: Final = _Patterns({}, {}, ())
_Index = Mapping[tuple[str, ResourceType], _Patterns]


class AclSet:
    __slots__ = ("_acls", "_index")

    def __init__(self, acls: Iterable[Acl] = ()) -> None:
        self._acls = frozenset(acls)
        self._index = _changed_index({}, added=self._acls, removed=frozenset())

    def changed(self, *, added: Iterable[Acl] = (), removed: Iterable[Acl] = ()) -> "AclSet":
        """Return the set with these ACLs added and removed, or this same object if that changes nothing."""
        added = frozenset(added)
        gone = self._acls.intersection(removed) - added
        new = added - self._acls
        if not gone and not new:
            return self
        after = AclSet()
        after._acls = (self._acls - gone) | new
        after._index = _changed_index(self._index, added=new, removed=gone)
        return after

    def losers_since(self, before: "AclSet") -> frozenset[str]:
        """Return the principals that may have lost a right since `before`.

        These are the principals of the allowing ACLs that were removed, and of the denying ACLs that were added.
        """
        former = frozenset(before)
        gone = (acl.entry for acl in former - self._acls if acl.entry.permission is Permission.ALLOW)
        new = (acl.entry for acl in self._acls - former if acl.entry.permission is Permission.DENY)
        return frozenset(entry.principal for entry in (*gone, *new))

    def matching(self, resource_type: ResourceType, name: str, principal: str = _EVERYBODY) -> list[tuple[Acl, ...]]:
        """Return the ACLs whose pattern matches a resource, grouped by pattern. `principal` limits them to its own."""
        patterns = self._index.get((principal, resource_type))
        if patterns is None:
            return []
        literals, prefixes, prefix_lengths = patterns
        found = [literals[literal] for literal in (name, ANY_NAME) if literal in literals]
        for length in prefix_lengths:
            if length > len(name):
                break
            if (acls := prefixes.get(name[:length])) is not None:
                found.append(acls)
        return found

    def about(self, resource_type: ResourceType, principal: str) -> Iterator[Acl]:
        """All ACLs of one principal about resources of one type."""
        patterns = self._index.get((principal, resource_type), _NO_PATTERNS)
        for acls in (*patterns.literals.values(), *patterns.prefixes.values()):
            yield from acls

    def __iter__(self) -> Iterator[Acl]:
        return iter(self._acls)

    def __len__(self) -> int:
        return len(self._acls)

    def __contains__(self, acl: object) -> bool:
        return acl in self._acls

    def __eq__(self, other: object) -> bool:
        return isinstance(other, AclSet) and self._acls == other._acls

    def __hash__(self) -> int:
        return hash(self._acls)


def _changed_index(index: _Index, *, added: frozenset[Acl], removed: frozenset[Acl]) -> _Index:
    changes: dict[tuple[str, ResourceType], tuple[list[Acl], list[Acl]]] = {}
    for number, acls in enumerate((added, removed)):
        for acl in acls:
            for principal in (acl.entry.principal, _EVERYBODY):
                changes.setdefault((principal, acl.pattern.resource_type), ([], []))[number].append(acl)
    after = dict(index)
    for key, (new, gone) in changes.items():
        literals, prefixes, lengths = after.get(key, _NO_PATTERNS)
        literals = _changed_names(literals, PatternType.LITERAL, new, gone)
        changed = _changed_names(prefixes, PatternType.PREFIXED, new, gone)
        if changed is not prefixes:
            lengths = tuple(sorted(set(map(len, changed))))
        if literals or changed:
            after[key] = _Patterns(literals, changed, lengths)
        else:
            del after[key]
    return after


def _changed_names(names: _AclsByName, pattern_type: PatternType, added: list[Acl], removed: list[Acl]) -> _AclsByName:
    """Return `names` with the added and removed ACLs of this pattern type, or the same object if there are none."""
    new: dict[str, list[Acl]] = {}
    for acl in added:
        if acl.pattern.pattern_type is pattern_type:
            new.setdefault(acl.pattern.name, []).append(acl)
    gone = {acl for acl in removed if acl.pattern.pattern_type is pattern_type}
    if not new and not gone:
        return names
    after = dict(names)
    for name in {acl.pattern.name for acl in gone}:
        after[name] = tuple(acl for acl in after[name] if acl not in gone)
        if not after[name]:
            del after[name]
    for name, acls in new.items():
        after[name] = (*after.get(name, ()), *acls)
    return after


NO_ACLS: Final = AclSet()
