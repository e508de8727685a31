"""Nodes' configurations from the lines of their files, and the image that has their statements."""

from uuid import UUID

from broker.configuration.config import load_config
from broker.configuration.stated_defaults import stated_defaults
from metadata import features
from metadata.broker_settings import CLUSTER_WIDE
from metadata.image import Broker, Endpoint, Image


def config_of(*lines: str):
    return load_config(None, {}, lines)[0]


def image_of(*files: tuple[str, ...] | None, dynamic: dict[str, str] | None = None) -> Image:
    """None is a node that is down and has never stated its file."""
    at = Endpoint("h", 1)
    brokers = [
        Broker(
            broker_id=n, epoch=n, incarnation_id=UUID(int=n), directory_ids=(), http=at, peer=at, fenced=file is None
        )
        for n, file in enumerate(files, start=1)
    ]
    stated = {n: stated_defaults(config_of(*file)) for n, file in enumerate(files, start=1) if file is not None}
    parts = {"file_defaults": stated, "broker_configs": {CLUSTER_WIDE: dynamic or {}}}
    return Image.of("c", features.CAUTIOUS_DEFAULTS, applied_index=9, topics=(), brokers=brokers, answers={}, **parts)
