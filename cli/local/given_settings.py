"""Makes each setting of `kraft up --set` take effect, or says by name why it can't.

`kraft up` formats the nodes' folders itself, starts each node in its own folder, and leaves running nodes alone. So it
must do for them what `kraft node` does with first users and relative paths, and must not drop a setting silently.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Final

from broker.configuration.config import STORE_URL, ConfigError, load_config
from broker.configuration.config_file import read_config_file
from broker.configuration.config_keys import PATH_KEYS
from broker.configuration.from_kafka.jaas import is_jaas, jaas_users
from broker.configuration.listener_keys import is_path
from broker.configuration.store_settings import store_url
from cli.local import node_process
from cli.local.data_directory import ADMIN, STORE_FOLDER, LocalNode
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.rendering import nodes_text
from metadata.access.credentials import Users
from metadata.retention_changes import begins_compaction, changes_text, keeps_less
from metadata.topic_configs import retention_of
from runtime.system.processes import process_identity

FIRST_USERS_KEY: Final = "first.users.directory"


def as_mapping(settings: Sequence[str]) -> dict[str, str]:
    """Return the values of `key=value` settings by key. The last value of a key wins."""
    return {key.strip(): value.strip() for key, _, value in (setting.partition("=") for setting in settings)}


def variable_of(key: str) -> str:
    """Return the name of the environment variable that sets this key."""
    return "KAFKA_" + key.upper().replace(".", "_").replace("-", "_")


def with_absolute_paths(settings: Sequence[str]) -> list[str]:
    """Return the settings with their paths made absolute.

    The operator means a path relative to the working directory, while a node would start at its own folder.
    """
    found = as_mapping(settings)
    for key, value in found.items():
        if key == STORE_URL:
            found[key] = store_url(value)
        elif value and "${" not in value and (key in PATH_KEYS or is_path(key) or key == FIRST_USERS_KEY):
            found[key] = str(Path(value).absolute())  # the only list of paths is log.dirs, which can't be given
    return [f"{key}={value}" for key, value in found.items()]


def check_not_overridden(settings: Sequence[str], environ: Mapping[str, str]) -> None:
    """Raise Failure if the environment has another value for a setting that is to be written to the nodes' files."""
    for key, value in as_mapping(settings).items():
        if environ.get(variable := variable_of(key), value).strip() != value:
            raise Failure(
                f"--set {key}: it goes into the nodes' files, and {variable} in the environment would override it: "
                "unset that variable",
                ExitCode.USAGE,
            )


def first_users(settings: Sequence[str], environ: Mapping[str, str], *, is_secure: bool) -> Users:
    """Return the users that `first.users.directory` and the JAAS settings give a new cluster, or raise Failure."""
    try:
        config, _ = load_config(None, environ, [f"{STORE_URL}={STORE_FOLDER}", *settings])
        passwords = jaas_users(config.jaas, environ)
        if not passwords and not config.first_users_directory:
            return {}
        from broker.formation.formation_users import passwords_in, with_credentials  # noqa: PLC0415 - slow to import

        users = with_credentials(passwords | passwords_in(config.first_users_directory))
    except ConfigError as error:
        raise Failure(str(error), ExitCode.USAGE) from None
    if is_secure and ADMIN in users:
        raise Failure(
            f"{FIRST_USERS_KEY} or the JAAS settings have the user {ADMIN}, which --secure creates with a password of "
            "its own: leave that user out",
            ExitCode.USAGE,
        )
    return users


def keys_with_users(settings: Sequence[str]) -> list[str]:
    """Return the keys of the settings that name first users."""
    pairs = as_mapping(settings).items()
    return [key for key, value in pairs if key == FIRST_USERS_KEY or (is_jaas(key) and "user_" in value)]


def notices_for_existing_cluster(settings: Sequence[str], nodes: Sequence[LocalNode]) -> Iterator[str]:
    """Yield a notice for each setting that this start can't give to these nodes of an existing cluster.

    Raise Failure instead if all the nodes run already and lack a setting, because the command would then do nothing.
    """
    given = as_mapping(settings)
    for key in keys_with_users(settings):
        del given[key]
        yield f"--set {key} creates users only in a new cluster; kraft user create adds a user to this one"
    running = {node: found for node in nodes if (found := _running_settings(node)) is not None}
    for key, value in given.items():
        if lacking := [node.node_id for node, found in running.items() if found.get(key) != value]:
            text = f"--set {key} has no effect, because {nodes_text(lacking)} running: kraft down first"
            if len(running) == len(nodes):
                raise Failure(text, ExitCode.CONFLICT)
            yield text


def retention_losses(settings: Sequence[str], nodes: Sequence[LocalNode], environ: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning if these settings give a node a default that keeps fewer records than its file does."""
    for node in nodes:
        try:
            old, new = (
                retention_of({}, load_config(node.config_file, environ, given)[0].topic_defaults)
                for given in ((), settings)
            )
        except ConfigError:
            continue  # the node's start reports it
        if keeps_less(old, new):
            yield f"{changes_text(old, new, None)} That may delete records, which can't be counted before the start."
            if begins_compaction(old, new):
                yield "In a dead-letter queue with that default, dead letters with the same key replace each other."
            return


def _running_settings(node: LocalNode) -> dict[str, str] | None:
    """Return the settings in the node's file and on its command line, or None if the node does not run."""
    pid = node_process.running_pid(node)
    if pid is None or (process := process_identity(pid)) is None:
        return None
    try:
        stated = {setting.key: setting.value for setting in read_config_file(node.config_file)}
    except ConfigError:
        stated = {}
    return stated | as_mapping([text for option, text in pairwise(process.arguments) if option == "--set"])
