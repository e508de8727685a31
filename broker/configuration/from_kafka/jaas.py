"""Reads the users of Kafka's PLAIN login module, with which a new cluster begins: `user_NAME="PASSWORD"` in JAAS.

They are in a setting that ends in `sasl.jaas.config`, or in the sections `KafkaServer` and `LISTENER.KafkaServer` of
the file that `KAFKA_OPTS` names. No error message shows a password.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final

from broker.configuration.config_file import Setting, read_text
from broker.configuration.config_values import ConfigError

KEY: Final = "sasl.jaas.config"
_FILE_OPTION: Final = re.compile(r"""-Djava\.security\.auth\.login\.config==?["']?([^\s"']+)""")
_TOKEN: Final = re.compile(
    r"""\s+|//[^\n]*|/\*.*?\*/|"(?P<double>(?:[^"\\\n]|\\.)*)"|'(?P<single>(?:[^'\\\n]|\\.)*)'"""
    r"""|(?P<sign>[={};])|(?P<word>[^\s={};"']+)|(?P<stray>.)""",
    re.DOTALL,
)
_ESCAPES: Final = {"a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
_USER: Final = "user_"


def is_jaas(key: str) -> bool:
    return key == KEY or key.endswith(f".{KEY}")


def jaas_users(settings: Iterable[Setting], environ: Mapping[str, str]) -> dict[str, str]:
    """Return each user's password from the JAAS settings and the JAAS file of `KAFKA_OPTS`.

    Raise ConfigError if a text is not valid JAAS, or if a user has two different passwords.
    """
    texts = [(f"{setting.key} ({setting.source})", setting.value) for setting in settings]
    if named := _FILE_OPTION.search(environ.get("KAFKA_OPTS", "")):
        texts.append((f"{named[1]} (KAFKA_OPTS)", read_text(Path(named[1]))))
    users: dict[str, str] = {}
    for source, text in texts:
        for name, password in _entries(text, source):
            if users.setdefault(name, password) != password:
                raise ConfigError(f"{source}: user {name} has another password elsewhere; a user has one here")
    return users


def _entries(text: str, source: str) -> Iterator[tuple[str, str]]:
    tokens = list(_tokens(text, source))
    section = "KafkaServer"
    for (_, before), (is_sign, token), (is_next_sign, after) in zip(tokens, tokens[1:], tokens[2:], strict=False):
        if is_sign and token == "{":  # noqa: S105 - a token of the syntax
            section = before
        elif is_sign and token == "=" and before.startswith(_USER) and section.endswith("KafkaServer"):  # noqa: S105 - as above
            if is_next_sign:
                raise ConfigError(f'{source}: {before} has no password: write {before}="PASSWORD"')
            yield before.removeprefix(_USER), after


def _tokens(text: str, source: str) -> Iterator[tuple[bool, str]]:
    """Yield each token of a JAAS text as (whether it is punctuation, its text). The last token is always `;`."""
    for found in _TOKEN.finditer(text):
        if found.lastgroup == "stray":
            raise ConfigError(f"{source}: a quotation mark is not closed")
        if found.lastgroup in ("double", "single"):
            yield False, re.sub(r"\\([0-3]?[0-7]{1,2}|.)", _unescaped, found[found.lastgroup])
        elif found.lastgroup is not None:
            yield found.lastgroup == "sign", found[0]
    yield True, ";"


def _unescaped(escape: re.Match[str]) -> str:
    """Return the character for an escape, as Java's StreamTokenizer reads it."""
    return chr(int(escape[1], 8)) if escape[1][0] in "01234567" else _ESCAPES.get(escape[1], escape[1])
