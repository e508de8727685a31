"""Keeps a node from starting if that would lock out the tokens of a cluster below metadata version 4."""

from broker.access.token_settings import WITHOUT_AUDIENCE, TokenSettings
from broker.configuration.config_values import ConfigError
from metadata import features
from metadata.image import Image


def check_tokens_survive(settings: TokenSettings, stored: Image) -> None:
    """Raise ConfigError if the raise of the metadata version would lock out tokens that the cluster has accepted.

    Call it before the node registers, because any node may raise the version from then on.
    """
    has_accepted_all = bool(stored.topics) and stored.cluster_metadata_version < features.TOKEN_AUDIENCE
    if has_accepted_all and settings.keys_url and not settings.audiences:
        raise ConfigError(
            f"this cluster has accepted tokens for every audience so far. {WITHOUT_AUDIENCE}. Set it on all nodes, and "
            "restart the running ones with it before you start this node"
        )
