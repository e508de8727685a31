"""Creates the checker of tokens only on nodes that accept tokens, because importing PyJWT takes long."""

from collections.abc import Callable, Collection, Container
from concurrent.futures import Executor
from typing import TYPE_CHECKING

from broker.access.token_settings import WITHOUT_AUDIENCE, TokenSettings
from broker.clock import Clock
from broker.configuration.config_values import ConfigError
from metadata import features
from metadata.image import Image
from runtime.background.tasks import Tasks

if TYPE_CHECKING:
    from broker.access.tokens import Tokens


def check_tokens_survive(settings: TokenSettings, stored: Image) -> None:
    """Raise ConfigError if the raise of the metadata version would lock out tokens that the cluster has accepted.

    Call it before the node registers, because any node may raise the version from then on.
    """
    has_accepted_all = bool(stored.topics) and stored.cluster_metadata_version < features.TOKEN_AUDIENCE
    if has_accepted_all and settings.keys_url and not settings.audiences:
        raise ConfigError(f"this cluster has accepted tokens for every audience so far. {WITHOUT_AUDIENCE}")


def tokens_for(
    settings: TokenSettings,
    tasks: Tasks,
    *,
    clock: Clock,
    threads: Callable[[int, str], Executor],
    other_issuers: Callable[[], Collection[str]],
    password_users: Callable[[], Container[str] | None],
) -> "Tokens | None":
    """Return the node's checker of tokens, or None if no URL for the signing keys is configured."""
    if not settings.keys_url:
        return None
    from broker.access.tokens import Tokens  # noqa: PLC0415 - see above

    return Tokens(
        settings,
        tasks,
        clock=clock,
        threads=threads,
        other_issuers=other_issuers,
        password_users=password_users,
    )
