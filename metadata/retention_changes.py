"""Compares two values of the settings that delete records, and words the change for an operator (pure)."""

import math
from collections.abc import Mapping
from typing import Final

_WAITS: Final = "retention.waits"
RETENTION_KEYS: Final = ("cleanup.policy", "retention.ms", "retention.bytes")
_UNITS: Final = {
    "ms": ((86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute"), (1000, "second"), (1, "ms")),
    "bytes": ((10**9, "GB"), (10**6, "MB"), (1000, "kB"), (1, "byte")),
}

Settings = Mapping[str, str]


def limit_of(settings: Settings, key: str) -> float:
    """Return the `retention.ms` or `retention.bytes` that applies, which is infinite if it deletes nothing."""
    return int(settings[key]) if "delete" in settings["cleanup.policy"] and int(settings[key]) >= 0 else math.inf


def keeps_less(old: Settings, new: Settings) -> bool:
    """Whether the `new` result of `retention_of` could delete a record that the `old` result keeps."""
    return has_lower_limit(old, new) or stops_waiting(old, new)


def has_lower_limit(old: Settings, new: Settings) -> bool:
    """Whether compaction begins, or the limit of the age or the size falls."""
    falls = any(limit_of(new, key) < limit_of(old, key) for key in ("retention.ms", "retention.bytes"))
    return falls or begins_compaction(old, new)


def stops_waiting(old: Settings, new: Settings) -> bool:
    """Whether a limit of the age begins to apply regardless of queues. `retention.waits` says whether each waits."""
    has_limit = "delete" in new["cleanup.policy"] and int(new["retention.ms"]) >= 0
    return has_limit and old.get(_WAITS) == "true" and new.get(_WAITS) != "true"


def begins_compaction(old: Settings, new: Settings) -> bool:
    return "compact" in new["cleanup.policy"] and "compact" not in old["cleanup.policy"]


def compacted_letters_text(topic_name: str) -> str:
    """Return the words that warn of a compacted dead-letter queue, and say how to end its compaction."""
    return (
        f"the dead-letter queue {topic_name} is compacted, so dead letters with the same key replace each other, and "
        f"those without a key can't be written: {keep_letters_advice(topic_name)}"
    )


def keep_letters_advice(topic_name: str) -> str:
    """Return the change that ends the compaction of a dead-letter queue, without letting retention delete letters."""
    settings = "-c cleanup.policy=delete -c retention.ms=-1 -c retention.bytes=-1"
    arguments = f"{settings} -- {topic_name}" if topic_name.startswith("-") else f"{topic_name} {settings}"
    return f"`kraft topic config {arguments}` keeps every dead letter"


def changes_text(old: Settings, new: Settings, topic_name: str | None) -> str:
    """Return a sentence for each changed setting of a topic, or with None for each changed default."""
    subject = "The default {}" if topic_name is None else f"The {{}} of topic {topic_name}"
    sentences = [
        f"{subject.format(key)} changes from {in_words(key, old[key])} to {in_words(key, new[key])}."
        for key in RETENTION_KEYS
        if old[key] != new[key]
    ]
    if stops_waiting(old, new):
        sentences.append(
            f"Without {_WAITS}=true, a topic's own retention.ms goes by timestamps and waits for no queue."
        )
    return " ".join(sentences)


def in_words(key: str, value: str) -> str:
    """Return a setting's value in the largest unit that fits, such as "7 days" or "30 ms". No time is rounded."""
    suffix = key.rpartition(".")[2]
    units = _UNITS.get(suffix)
    if units is None:
        return repr(value) if key == "cleanup.policy" else value
    if int(value) < 0:
        return "no limit"
    number = int(value)
    fitting = [(size, unit) for size, unit in units if size <= number and (suffix != "ms" or 10 * number % size == 0)]
    size, unit = fitting[0] if fitting else units[-1]
    return counted(number // size if number % size == 0 else round(number / size, 1), unit)


def counted(number: float, noun: str) -> str:
    """Return a number with its noun or unit, such as "1 record", "1.5 days" or "30 ms"."""
    is_symbol = noun == "ms" or not noun.islower()
    return f"{number:,}".removesuffix(".0") + f" {noun}{'' if number == 1 or is_symbol else 's'}"
