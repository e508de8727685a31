"""Tells a number of eight bytes from a key or value with a schema's prefix. The module is pure.

Java's `LongSerializer` begins a number with a zero byte, and from 16,777,216 on the next four bytes look like a schema
id. The three bytes that are left often fit that schema by chance. So the subjects that have the schema decide.

Invariant (C6): every reader follows this verdict, which a node gives, and bytes that are not decoded stay as they are.
"""

from collections.abc import Collection
from typing import Literal, TypeAlias

from schemas.subjects import subject_of, topic_of

Verdict: TypeAlias = Literal["schema", "number", "doubtful"]


def judge(subjects: Collection[str], topic: str, *, is_key: bool) -> Verdict:
    """Return what a key or value of the topic is, if its eight bytes begin like the id of a schema of `subjects`."""
    fitting = [subject for subject in subjects if not subject.endswith("-value" if is_key else "-key")]
    if subject_of(topic, is_key=is_key) in fitting or (not is_key and topic in map(topic_of, fitting)):
        return "schema"
    return "number" if subjects and not fitting else "doubtful"


def is_decoded(verdict: Verdict, *, is_key: bool) -> bool:
    """Return whether readers decode such bytes.

    A doubtful key is not decoded, because numbers are common as keys. A doubtful value is, because copies and
    dead-letter queues have small values with the schema of another topic.
    """
    return verdict == "schema" or (verdict == "doubtful" and not is_key)


def doubt_text(schema_id: object, topic: str) -> str:
    """Return why a doubtful key is not decoded."""
    subject = subject_of(topic, is_key=True)
    return f"its 8 bytes may be a number, because {subject} lacks schema {schema_id}: register it there to decode them"
