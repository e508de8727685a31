"""Finds the ACLs, quotas and principals that do not do what their author means (pure).

People write "any address", a range, a pattern or a list where a rule takes one exact name. Such a rule is stored and
listed like any other, and restricts nobody. There are two kinds of flaws:

- The rule can *never* apply, as with the host `localhost`.
- The name is *legal* but unlikely, as with a group that is really called `pay-*`. Its author can mark it as literal.

Each text says what is wrong, and then shows the spelling that works.
"""

import ipaddress
import re
from collections.abc import Mapping
from typing import Final, Literal, NamedTuple

from metadata.access.acls import ANY_NAME, OPERATIONS, Acl, Operation, PatternType, ResourcePattern, ResourceType
from metadata.access.client_quotas import QuotaEntity

USER_TYPE: Final = "User:"
SHOWN_MAX: Final = 100
_TOPIC_CHARACTERS_MAX: Final = 249
_SUBJECT_CHARACTERS_MAX: Final = 500
CHECKED_OPERATIONS: Final[Mapping[ResourceType, tuple[Operation, ...]]] = {
    **OPERATIONS,
    ResourceType.TRANSACTIONAL_ID: (Operation.WRITE, Operation.DESCRIBE),
}
"""The operations that some request needs on each type of resource. No request needs a token or a user as a resource."""
_WILDCARD: Final = re.compile(r"[*?]|^\^")
_SEPARATOR: Final = re.compile(r"[,;]")
_FURTHER_PRINCIPAL: Final = re.compile(r"(^|[,;\s])User:")
_SUBJECT: Final = re.compile(r"[\w.]+=(\\.|[^,\\])*(,\s*[\w.]+=(\\.|[^,\\])*)*")
"""The subject of a certificate, such as `CN=alice,O=Shop`, in which a comma separates no names."""
_SPACE_IN_SUBJECT: Final = re.compile(r"(?<!\\),\s+")
_TOPIC: Final = re.compile(r"[a-zA-Z0-9._-]+")
_SUBJECT_OF_A_TOPIC: Final = re.compile(r"(?P<topic>[a-zA-Z0-9._-]+)-[a-zA-Z_][\w.]*")
"""The rule of `schemas/subjects.py`, which this package may not import."""
_PATTERN_OR_LIST: Final = re.compile(r"[*?,;|^\\()\[\]{}]|^\s|[\s$]$")
_ANY_ADDRESS: Final = frozenset({"any", "all", "0.0.0.0/0", "::/0", "*.*.*.*"})

Cause = Literal["pattern", "default_quota"]


class Flaw(NamedTuple):
    text: str
    is_legal: bool = False
    """Whether a client or a resource can have exactly this name, so that the rule may be meant as it is written."""
    cause: Cause | None = None
    """What the rule's author has meant, if each interface spells that in its own way."""
    problem: str | None = None
    """The part of `text` before the advice, if there is a `cause`."""


class _Advice(NamedTuple):
    text: str
    cause: Cause | None = None

    def after(self, problem: str, *, is_legal: bool = False) -> Flaw:
        return Flaw(f"{problem}: {self.text}", is_legal, self.cause, self.cause and problem)


def acl_flaw(acl: Acl) -> Flaw | None:
    """Return what is wrong with an ACL, or None. A flaw by which it can never apply comes before a legal one."""
    entry = acl.entry
    return worst(
        principal_flaw(entry.principal),
        None if entry.host == ANY_NAME else _host_flaw(entry.host, for_any=ANY_NAME),
        _operation_flaw(entry.operation, acl.pattern.resource_type),
        _pattern_flaw(acl.pattern),
    )


def quota_flaw(entity: QuotaEntity) -> Flaw | None:
    """Return what is wrong with the names in a quota, or None."""
    return worst(
        _quota_user_flaw(entity.user) if entity.user else None,
        _quota_name_flaw("client id", entity.client_id) if entity.client_id else None,
        _quota_address_flaw(entity.ip) if entity.ip else None,
    )


def principal_flaw(principal: str) -> Flaw | None:
    """Return what is wrong with a principal such as `User:alice`, or None. `User:*` has no flaw."""
    if not principal.startswith(USER_TYPE):
        return Flaw(f"no client is {_shown(principal)}, because the only type is User: {_as_user(principal)}")
    name = principal.removeprefix(USER_TYPE)
    return None if name == ANY_NAME else _user_flaw(name)


def case_flaw(name: str, meant: str) -> Flaw:
    """Return the flaw of a name that is no user's, while `meant`, which differs only in capitals, is one."""
    return Flaw(f"no user is called {name!r}, and capitals matter: write {meant!r}", is_legal=True)


def never_applies(flaw: Flaw | None) -> str | None:
    """Return the text of a flaw by which a rule can never apply, and None for any other rule."""
    return None if flaw is None or flaw.is_legal else flaw.text


def worst(*flaws: Flaw | None) -> Flaw | None:
    """Return the first flaw by which a rule can never apply, or else the first legal one."""
    return min((flaw for flaw in flaws if flaw is not None), key=lambda flaw: flaw.is_legal, default=None)


# -- users ------------------------------------------------------------------------------------------------------------


def _as_user(principal: str) -> str:
    """Return the advice for a principal of another type."""
    kind, _, name = principal.partition(":")
    if kind.strip().lower() in ("group", "role"):
        return "there are no groups of users, so name each user, as in User:alice"
    meant = name if kind.strip().lower() == "user" else principal
    return f"write {USER_TYPE}{meant[:SHOWN_MAX]}"


def _user_flaw(name: str) -> Flaw | None:
    if not name.strip():
        return Flaw("the user's name is empty: write it as in User:alice")
    if name.startswith(USER_TYPE):
        return Flaw(f"User: is no part of the user's name: write {_shown(name.removeprefix(USER_TYPE))}")
    if found := _FURTHER_PRINCIPAL.search(name):
        first = name[: found.start()].rstrip(",; ")
        return Flaw(f"{_shown(name)} is a list of users: name each by itself, as in {USER_TYPE}{first[:SHOWN_MAX]}")
    kind, colon, _ = name.partition(":")
    if colon and kind.lower() in ("user", "group", "role"):
        return Flaw(f"all of {_shown(name)} counts as the name of one user: {_as_user(name)}", is_legal=True)
    is_subject = _SUBJECT.fullmatch(name) is not None
    if is_subject and _SPACE_IN_SUBJECT.search(name):
        meant = _shown(_SPACE_IN_SUBJECT.sub(",", name))
        return Flaw(f"a certificate's subject has no space after a comma: write {meant}", is_legal=True)
    return _name_flaw("user", name, for_pattern=_Advice("name each user, or * for all"), has_lists=not is_subject)


def _name_flaw(noun: str, name: str, *, for_pattern: _Advice, has_lists: bool = True) -> Flaw | None:
    """Return the flaw of a name that looks like a pattern or a list, although it may have any characters."""
    if _WILDCARD.search(name):
        return for_pattern.after(f"the {noun} {_shown(name)} is one exact name, and no pattern", is_legal=True)
    if has_lists and _SEPARATOR.search(name):
        first = _shown(_SEPARATOR.split(name)[0])
        advice = f"name each {noun} in a rule of its own, such as {first}"
        return Flaw(f"the {noun} {_shown(name)} is one exact name, and no list: {advice}", is_legal=True)
    if name != name.strip():
        return Flaw(f"the {noun} {_shown(name)} has a space at an end: write {_shown(name.strip())}", is_legal=True)
    return None


# -- addresses --------------------------------------------------------------------------------------------------------


def is_client_address(host: str) -> bool:
    return _host_flaw(host, for_any=ANY_NAME) is None


def _host_flaw(host: str, *, for_any: str) -> Flaw | None:
    """Return a flaw unless a client can connect from exactly this address. `for_any` is how to name all addresses."""
    try:
        address = ipaddress.ip_address(host.partition("%")[0])
    except ValueError:
        return Flaw(f"the host {_shown(host)} is not one IP address: {_address_advice(host, for_any)}")
    if isinstance(address, ipaddress.IPv6Address):
        address = address.ipv4_mapped or address
    if address.is_unspecified or address.is_multicast:
        return Flaw(f"no client has the address {_shown(host)}: for any address, write {for_any}")
    if "%" in host:
        return Flaw(f"a client's address has no zone: write {address}")
    return None


def _address_advice(host: str, for_any: str) -> str:
    if host.lower() == "localhost":
        return "write 127.0.0.1, and ::1 in a second rule"
    if host.lower() in _ANY_ADDRESS:
        return f"for any address, write {for_any}"
    return f"names, ranges and lists do not work, so write one rule for each address, as in 10.0.0.7, or {for_any}"


# -- resources --------------------------------------------------------------------------------------------------------


def _operation_flaw(operation: Operation, resource_type: ResourceType) -> Flaw | None:
    checked = CHECKED_OPERATIONS.get(resource_type)
    if checked is None:
        types = ", ".join(kind.name for kind in CHECKED_OPERATIONS)
        return Flaw(f"no request needs a permission on a {resource_type.name}: use one of {types}")
    if operation is Operation.ALL or operation in checked:
        return None
    names = ", ".join(known.name for known in checked)
    return Flaw(f"no request needs {operation.name} on a {resource_type.name}: use {names} or ALL")


def _pattern_flaw(pattern: ResourcePattern) -> Flaw | None:
    name = pattern.name
    is_prefix = pattern.pattern_type is PatternType.PREFIXED
    if name == ANY_NAME and not is_prefix:
        return None
    if name == "." and is_prefix:
        return _prefix_advice(ANY_NAME).after("this covers only names that begin with a dot", is_legal=True)
    if pattern.resource_type is not ResourceType.TOPIC:
        noun = pattern.resource_type.name.lower().replace("_", " ")
        return _name_flaw(noun, name, for_pattern=_prefix_advice(name))
    is_only_dots = name in (".", "..") and not is_prefix
    if _PATTERN_OR_LIST.search(name) or not name.isprintable() or len(name) > _SUBJECT_CHARACTERS_MAX or is_only_dots:
        return _topic_advice(name).after(f"no topic's name {'begins with' if is_prefix else 'is'} {_shown(name)}")
    if not is_prefix and not _TOPIC.fullmatch(name) and (subject := _SUBJECT_OF_A_TOPIC.fullmatch(name)):
        advice = _Advice(f"a subject of that name has the ACLs of the topic {_shown(subject['topic'])}")
        return advice.after(f"no topic's name is {_shown(name)}")
    # The ACLs of topics also guard subjects, such as google/type/date.proto and com.shop.Order$Item.
    if not _TOPIC.fullmatch(name) or len(name) > _TOPIC_CHARACTERS_MAX:
        return _topic_advice(name).after(f"only a schema's subject can be called {_shown(name)}", is_legal=True)
    return None


def _topic_advice(name: str) -> _Advice:
    if _WILDCARD.search(name):
        return _prefix_advice(name)
    if _SEPARATOR.search(name):
        return _Advice(f"name each topic in an ACL of its own, such as {_shown(_SEPARATOR.split(name)[0])}")
    return _Advice(
        f"a topic's name has up to {_TOPIC_CHARACTERS_MAX} characters of a-z, A-Z, 0-9, '.', '_' and '-', not only dots"
    )


def _prefix_advice(name: str) -> _Advice:
    prefix = name.rstrip("*")
    if not prefix:
        text = "for all names, write * with the pattern type LITERAL"
    elif _WILDCARD.search(prefix):
        text = "the only patterns are a prefix, such as 'pay-' with the pattern type PREFIXED, and * for all names"
    else:
        text = f"for a prefix, write {_shown(prefix)} with the pattern type PREFIXED"
    return _Advice(text, "pattern")


# -- quotas -----------------------------------------------------------------------------------------------------------

_DEFAULT_QUOTA: Final = "the default quota (kraft quota set --default, or a name of null)"


def _quota_user_flaw(name: str) -> Flaw | None:
    if name == ANY_NAME:
        return _Advice(f"for all users, set {_DEFAULT_QUOTA}", "default_quota").after("no user is called *")
    if _WILDCARD.search(name) or name == "<default>":
        return worst(_quota_name_flaw("user", name), _user_flaw(name))
    return _user_flaw(name)


def _quota_name_flaw(noun: str, name: str) -> Flaw | None:
    if name == "<default>":
        advice = _Advice(f"set {_DEFAULT_QUOTA}", "default_quota")
        return advice.after(f"the {noun} '<default>' is one exact name", is_legal=True)
    return _name_flaw(noun, name, for_pattern=_Advice(f"name each {noun}, or set {_DEFAULT_QUOTA}", "default_quota"))


def _quota_address_flaw(ip: str) -> Flaw | None:
    if flaw := _host_flaw(ip, for_any=_DEFAULT_QUOTA):
        return flaw
    address = ipaddress.ip_address(ip)
    if isinstance(address, ipaddress.IPv6Address) and address.ipv4_mapped:
        return Flaw(f"a quota sees a client of IPv4 under its usual address: write {address.ipv4_mapped}")
    return None


def _shown(name: str) -> str:
    return repr(name[:SHOWN_MAX])
