"""Kafka's `ssl.principal.mapping.rules`: how the subject of a client's certificate becomes the name of its principal.

Rules are separated by commas, and the first rule that matches applies. `DEFAULT` takes the whole subject, and
`RULE:pattern/replacement/` takes the replacement. An `L` or `U` after the last slash turns the result into lower or
upper case. Patterns are Java's regular expressions. Their syntax is translated to Python's, and a pattern with a
feature that Python lacks is refused.
"""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from broker.access.distinguished_name import subject_of
from broker.access.identity import user_principal

_RULE: Final = re.compile(
    r"(?P<default>DEFAULT)|RULE:(?P<pattern>(?:\\.|[^\\/])*)/(?P<replacement>(?:\\.|[^\\/])*)/(?P<case>[LU]?)"
)
_SEPARATOR: Final = re.compile(r"\s*(?:,\s*|$)")
_JAVA_ONLY: Final = re.compile(r"\\[pPQERXGhHvVNkec]|\\x\{|\\0")
_LINE_ENDS: Final = "\n\r\x85\u2028\u2029"
_TRANSLATED: Final = {
    ".": f"[^{_LINE_ENDS}]",
    "$": rf"(?=(?:\r\n|[{_LINE_ENDS}])?\Z)",
    r"\Z": rf"(?=(?:\r\n|[{_LINE_ENDS}])?\Z)",
    r"\z": r"\Z",
    "(?<": "(?P<",
}
_GROUP_NAME: Final = re.compile(r"\{([A-Za-z][A-Za-z0-9]*)\}")
_DIGITS: Final = frozenset("0123456789")
_PIECE: Final = re.compile(r"\\.|\[\^?\]?|\(\?<(?![=!])|&&|.", re.DOTALL)


class UnmappedCertificateError(Exception):
    """No rule matches the subject of a client's certificate."""


class Rule(NamedTuple):
    pattern: re.Pattern[str] | None
    """The pattern that the whole subject must match. None is the rule `DEFAULT`, which takes any subject as it is."""
    replacement: tuple[str | int, ...] = ()
    """The pieces of the replacement. A string is literal text, and an integer names a group of the pattern."""
    case: str = ""

    def apply(self, name: str) -> str | None:
        """Return the principal's name for a certificate's subject, or None if the rule does not match the subject."""
        if self.pattern is None:
            return name
        if self.pattern.fullmatch(name) is None:
            return None
        mapped = self.pattern.sub(self._expand, name)  # like Java's replaceAll: every match, not only the whole
        if self.case == "L":
            return mapped.lower()
        if self.case == "U":
            return mapped.upper()
        return mapped

    def _expand(self, match: re.Match[str]) -> str:
        return "".join(piece if isinstance(piece, str) else match[piece] or "" for piece in self.replacement)


class PrincipalMapping(NamedTuple):
    """A list of rules, which is called with a client's certificate and returns the client's principal."""

    rules: tuple[Rule, ...]

    def __call__(self, certificate: bytes) -> str:
        """The principal of a certificate in DER. Raises UnmappedCertificateError if no rule matches its subject."""
        subject = subject_of(certificate)
        for rule in self.rules:
            if (name := rule.apply(subject)) is not None:
                return user_principal(name)
        raise UnmappedCertificateError(f"ssl.principal.mapping.rules has no rule for {subject}")


def parse_rules(text: str) -> PrincipalMapping:
    """Parse the value of `ssl.principal.mapping.rules`.

    Raises ValueError for an invalid rule. The error's text is worded so that it can follow the word "expected".
    """
    return PrincipalMapping(tuple(_rules(text.strip())))


def _rules(text: str) -> Iterator[Rule]:
    at = 0
    while at < len(text):
        if (rule := _RULE.match(text, at)) is not None:
            at = rule.end()
        if (separator := _SEPARATOR.match(text, at)) is None:
            raise ValueError(f"DEFAULT or RULE:pattern/replacement/ with L, U or nothing after it, not {text[at:]}")
        at = max(separator.end(), at + 1)
        if rule is None:
            continue
        if rule["default"]:
            yield Rule(None)
        else:
            pattern = _compile(rule["pattern"])
            yield Rule(pattern, tuple(_replacement(rule["replacement"], pattern)), rule["case"])


def _compile(pattern: str) -> re.Pattern[str]:
    """Compile a Java pattern for Python. Raises ValueError if it is invalid or uses a feature that Python lacks.

    As in Java, classes such as digits match only ASCII, and a dot matches no end of a line.
    """
    translated = []
    in_class = False
    for match in _PIECE.finditer(pattern):
        piece = match[0]
        if _JAVA_ONLY.match(pattern, match.start()) or (in_class and piece[0] in "[&"):
            raise ValueError(f"a pattern that Python knows too, not {pattern[match.start() :]}")
        translated.append(piece if in_class else _TRANSLATED.get(piece, piece))
        in_class = piece[0] == "[" or (in_class and piece != "]")
    try:
        return re.compile("".join(translated), re.ASCII)
    except re.error as error:
        raise ValueError(f"a regular expression, not {pattern} ({error})") from None


def _replacement(text: str, pattern: re.Pattern[str]) -> Iterator[str | int]:
    """Split a rule's replacement into literal texts and the group numbers of `$1` or `${name}`.

    A backslash makes the next character literal. After `$`, digits are read as long as they name a group of the
    pattern, so `$12` is group 1 and a "2" unless there are twelve groups. A first digit that names no group is literal
    text together with its `$`, or raises ValueError if the pattern has no groups at all.
    """
    groups = pattern.groups
    at = 0
    while at < len(text):
        char = text[at]
        following = text[at + 1 : at + 2]
        at += 1
        if char == "\\":
            yield following
            at += 1
        elif char != "$":
            yield char
        elif (named := _GROUP_NAME.match(text, at)) and named[1] in pattern.groupindex:
            yield pattern.groupindex[named[1]]
            at = named.end()
        elif not (following.isascii() and following.isdecimal()) or int(following) > groups == 0:
            raise ValueError(f"$ with a group that the pattern has, not {text[at - 1 :]}")
        elif int(following) > groups:
            yield "$"
        else:
            end = at + 1
            while text[end : end + 1] in _DIGITS and int(text[at : end + 1]) <= groups:
                end += 1
            yield int(text[at:end])
            at = end
