"""The result of applying one log entry: the next image, its difference from the last one, and the proposer's answer."""

from typing import NamedTuple

from metadata.answers import Answer
from metadata.delta import Delta
from metadata.image import Image


class ApplyResult(NamedTuple):
    image: Image
    delta: Delta
    answer: Answer
