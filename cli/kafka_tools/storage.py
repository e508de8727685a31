"""`kafka-storage` as a shim: a cluster id, and the first users of a cluster. A node formats its directory itself."""

import base64
import os
import secrets
from functools import partial
from pathlib import Path
from typing import Final

import click

from broker.configuration.config import load_config
from broker.configuration.config_values import ConfigError
from broker.configuration.meta_properties import new_cluster_id, read_meta_properties
from broker.formation.formation_users import plan_users
from cli.kafka_tools import image
from cli.kafka_tools.scram_option import ScramOption, parse_scram
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import CONTEXT_SETTINGS
from cli.terminal.strict_parsing import StrictCommand, any_text
from metadata.access.credentials import ScramCredential, ScramMechanism
from metadata.access.scram import credential_of, credential_of_salted
from metadata.access.user_names import check_user_name
from wire.errors import RefusedError

SALT_BYTES_MAX: Final = 256
_ignored: Final = partial(click.option, expose_value=False, help="Ignored: a node formats its directory itself.")


@click.group(context_settings=CONTEXT_SETTINGS)
def kafka_storage() -> None:
    """Make a cluster id, or the first users. Nodes format their data directories themselves."""


@kafka_storage.command("random-uuid")
def random_uuid() -> None:
    """Print a new cluster id."""
    click.echo(new_cluster_id())


@kafka_storage.command("format", cls=StrictCommand)
@click.option("-c", "--config", "config_file", metavar="FILE", help="The node's server.properties.")
@click.option(
    "-t",
    "--cluster-id",
    type=any_text,
    expose_value=False,
    help="Ignored. To choose the cluster's id, use the setting cluster.id.",
)
@click.option(
    *("-S", "--add-scram", "credentials"),
    metavar="CREDENTIAL",
    multiple=True,
    help="Create this user in the new cluster, such as 'SCRAM-SHA-512=[name=admin,password=secret]'.",
)
@_ignored("-g", "--ignore-formatted", is_flag=True)
@_ignored("-s", "--standalone", is_flag=True)
@_ignored("-N", "--no-initial-controllers", is_flag=True)
@_ignored("-I", "--initial-controllers", type=any_text)
@_ignored("-r", "--release-version", type=any_text)
@_ignored("-f", "--feature", type=any_text, multiple=True)
def format_storage(*, config_file: str | None, credentials: tuple[str, ...]) -> None:
    """Prepare the users that the node creates if it forms a cluster at its first start."""
    if not credentials:
        click.echo("kraft: nothing to format; a node formats its data directory when it first starts.", err=True)
        return
    users: dict[str, dict[ScramMechanism, ScramCredential]] = {}
    for text in credentials:
        option = parse_scram("--add-scram", text, known=("name", "password", "saltedpassword", "salt", "iterations"))
        users.setdefault(_user_name(option), {})[option.mechanism] = _credential(option)
    try:
        directory = _node_directory(config_file)
        if read_meta_properties(directory) is not None:
            click.echo(f"kraft: {directory} is formatted already, so its users stay as they are.", err=True)
            return
        plan_users(directory, users)
    except ConfigError as error:
        raise Failure(str(error), ExitCode.USAGE) from None
    except OSError as error:
        raise Failure(f"{error.filename}: {error.strerror}", ExitCode.DENIED) from None
    click.echo(f"kraft: the node of {directory} creates {', '.join(users)} when it forms the cluster.", err=True)


def _user_name(option: ScramOption) -> str:
    if "name" not in option.parts:
        raise click.UsageError(f"--add-scram needs a name: '{option.mechanism}=[name=admin,password=secret]'.")
    try:
        check_user_name(option.parts["name"], for_http=False)
    except RefusedError as refused:
        raise click.UsageError(f"--add-scram: {refused.message}.") from None
    return option.parts["name"]


def _credential(option: ScramOption) -> ScramCredential:
    parts = option.parts
    mechanism = option.mechanism
    salt = _decoded(option, "salt") if "salt" in parts else secrets.token_bytes(16)
    if not 0 < len(salt) <= SALT_BYTES_MAX:
        raise click.UsageError(f"--add-scram: a salt has 1 to {SALT_BYTES_MAX} bytes.")
    if "password" in parts and "saltedpassword" not in parts:
        return credential_of(parts["password"], mechanism, salt=salt, iterations=option.iterations)
    if "password" in parts or not {"salt", "saltedpassword"} <= parts.keys():
        raise click.UsageError("--add-scram needs either password, or saltedpassword and salt.")
    return credential_of_salted(_decoded(option, "saltedpassword"), mechanism, salt=salt, iterations=option.iterations)


def _decoded(option: ScramOption, part: str) -> bytes:
    try:
        return base64.b64decode(option.parts[part], validate=True)
    except ValueError:
        raise click.UsageError(f"--add-scram: {part} must be in Base64.") from None


def _node_directory(config_file: str | None) -> Path:
    file = None if config_file is None else Path(config_file)
    if image.START_SCRIPT.exists():
        file = image.settings_file(file)
        return load_config(file, image.node_settings(file).environ, [])[0].node_directory
    if file is None:
        raise click.UsageError("--add-scram needs the node's settings: --config server.properties.")
    return load_config(file, os.environ, [])[0].node_directory
