"""Creates the checker of tokens only on nodes that accept tokens, because importing PyJWT takes long."""

from collections.abc import Callable, Collection, Container
from concurrent.futures import Executor
from typing import TYPE_CHECKING

from broker.access.token_settings import TokenSettings
from broker.clock import Clock
from runtime.background.tasks import Tasks

if TYPE_CHECKING:
    from broker.access.tokens import Tokens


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
