"""The settings of access with which a node does not start, because it would look safer than it is.

They are no errors of `load_config`, so that commands can still read the file of a running node of an earlier release,
and `kraft doctor` can list all of them before that node is restarted. The checks need only the settings' texts, because
the doctor also applies them to the settings that a node on another machine reports.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from broker.access.token_settings import ANY_ISSUER
from broker.configuration.config_values import ConfigError, principals
from metadata.access.acl_rules import ANY_PRINCIPAL
from metadata.access.file_access import ISSUER, KEYS_URL, SUPER_USERS
from metadata.access.rule_flaws import principal_flaw

CLIENT_AUTH: Final = "http.ssl.client.auth"


def check_startable(refusals: Iterable[str]) -> None:
    """Raise ConfigError with all of these refusals, if there are any."""
    if text := "; and ".join(refusals):
        raise ConfigError(text)


def start_refusals(settings: Mapping[str, str], warnings: list[str]) -> Iterator[str]:
    """Yield a line for each of a node's valid settings with which it does not start. `settings` must be all of them."""
    yield from access_refusals(settings, warnings)
    has_https = "https://" in settings.get("http.listeners", "").lower()
    if settings.get(CLIENT_AUTH) == "required" and not has_https:
        yield f"{CLIENT_AUTH}=required does not hold: only https:// can ask for a certificate; change http.listeners"


def access_refusals(settings: Mapping[str, str], warnings: list[str]) -> Iterator[str]:
    """Yield a line for each fault in a node's valid settings for tokens and super users, which are given as texts."""
    if settings.get(KEYS_URL) and not settings.get(ISSUER):
        yield (
            f"{ISSUER} is not set: tokens of every issuer with these keys would be accepted; set it to the claim iss "
            f"of your tokens, or to {ANY_ISSUER} for any"
        )
    for principal in principals(settings.get(SUPER_USERS, "")):
        form = "separate principals with semicolons, as in User:admin;User:ops"
        if principal == ANY_PRINCIPAL:
            yield f"{SUPER_USERS} has {principal}, which matches nobody here: name each user, and {form}"
        elif (flaw := principal_flaw(principal)) is not None:
            text = f"{SUPER_USERS} has a name that {'may match' if flaw.is_legal else 'matches'} nobody: {flaw.text}"
            if flaw.is_legal:
                warnings.append(f"{text}; {form}")
            else:
                yield f"{text}; {form}"
