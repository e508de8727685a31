"""`kraft schema`: the subjects of the cluster's schema registry, and their versions."""

import difflib
import json
import re
import shlex
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final, cast

import click

from cli.changes.questions import (
    confirm_changes,
    confirm_loss,
    confirm_unchanged,
)
from cli.client.http_client import HttpClient, RequestFailure
from cli.client.login import Login, ServerAccess
from cli.schemas.other_registry import registry_client
from cli.schemas.registrations import Drafts, level_change, refuse, register_schema, set_level
from cli.schemas.registry_copies import RegistryReader, import_copy
from cli.schemas.registry_import import importable_copy, left_out_lines, setting_lines
from cli.schemas.schema_files import Body, Resolve, body_of, parse_reference, read_text
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import command, current
from cli.terminal.lazy_group import LazyGroup
from cli.terminal.output import print_data
from cli.terminal.plain_text import printable
from cli.terminal.rendering import Column, Columns, count, print_document, print_rows, terminal_columns
from kraft_log.api_types import RegisteredSchema, SchemaString
from kraft_log.core.protocol.calls import Call
from kraft_log.core.requests.session import CALLS
from schemas.copies import RegistryCopy
from schemas.errors import Code
from schemas.model import LATEST, Level

COMMANDS: Final = {
    "register": ("cli.schemas.commands:register", "Register a file as the next version of a subject."),
    "check": ("cli.schemas.commands:check", "Check whether a file could be registered."),
    "list": ("cli.schemas.commands:list_schemas", "List the subjects, or the versions of one."),
    "get": ("cli.schemas.commands:get", "Print a schema."),
    "diff": ("cli.schemas.commands:diff", "Show how two versions differ."),
    "compatibility": ("cli.schemas.commands:compatibility", "Show or set which changes to a schema are allowed."),
    "delete": ("cli.schemas.commands:delete", "Delete a subject or a version."),
    "import": ("cli.schemas.commands:import_schemas", "Copy the schemas of another registry, and keep their ids."),
}
COLUMNS: Final[Columns[RegisteredSchema]] = (
    Column("SUBJECT", lambda row: row["subject"]),
    Column("VERSION", lambda row: row["version"]),
    Column("ID", lambda row: row["id"]),
    Column("TYPE", lambda row: row["schemaType"]),
    Column("REFERENCES", lambda row: [reference["name"] for reference in row.get("references", ())] or None, spare=1),
    Column("GUID", lambda row: row["guid"], wide=True),
)
PAGE: Final = 1_000
DEFAULT_LEVEL: Final = "default"


@click.group(cls=LazyGroup, lazy=COMMANDS)
def schema() -> None:
    """Register, check and list schemas in Avro, JSON Schema and Protobuf.

    A subject holds the versions of a schema. Serializers use the subjects TOPIC-value and TOPIC-key. Give them any
    node's HTTP address as schema.registry.url.
    """


def _schema_file(function: Callable[..., None]) -> Callable[..., None]:
    """Add the arguments SUBJECT and FILE to a command, with the options for the file's type and references."""
    for decorate in (
        click.option(
            *("-I", "folders"),
            type=click.Path(path_type=Path, file_okay=False, exists=True),
            multiple=True,
            help="Also search this folder for the files that a .proto file imports.",
        ),
        click.option(
            *("--reference", "references"),
            type=parse_reference,
            metavar="NAME=SUBJECT[:VERSION]",
            multiple=True,
            help="Declare that FILE uses the registered schema of SUBJECT under the name NAME. May be repeated.",
        ),
        click.option(
            *("--type", "schema_type"),
            type=click.Choice(["avro", "json", "protobuf"], case_sensitive=False),
            help="The type of the schema.  [default: by the file's extension, .avsc, .json or .proto]",
        ),
        click.argument("file", type=click.Path(path_type=Path, dir_okay=False)),
        click.argument("subject"),
    ):
        function = decorate(function)
    return function


def _body(options: dict[str, Any], resolve: Resolve) -> Body:
    return body_of(options["file"], options["schema_type"], options["references"], options["folders"], resolve)


@command()
@_schema_file
def register(*, subject: str, **options: Any) -> None:
    """Register FILE as the next version of SUBJECT, unless the subject has it already.

    The files that a .proto imports are registered first, each under a subject with the name of that import.

    \b
      kraft schema register orders-value order.avsc
      kraft schema register orders-value shop/order.proto -I .
    """  # noqa: D301 - click's mark for "keep these lines"
    client = HttpClient.of(current())
    found = register_schema(
        client, subject, _body(options, lambda name, body: register_schema(client, name, body)["version"])
    )
    text = f"Version {found['version']} of {printable(subject)} has the id {found['id']}."
    print_document(current(), found, [text])


@command()
@_schema_file
def check(*, subject: str, **options: Any) -> None:
    """Check that FILE is valid and compatible with SUBJECT, without changing anything.

    If it is not, the command prints each problem with its place, and the exit code is 1. The result is the same as for
    `register`: the files that a .proto imports are checked too, as they are on disk.
    """
    client = HttpClient.of(current())
    drafts = Drafts(client)

    def check_import(name: str, body: Body) -> int:
        if (found := drafts.find_version(name, body)) is not None:
            return found["version"]
        if problems := drafts.problems_of(name, body):
            refuse(client, name, problems)
        current().notice(f"The import {printable(name)} would be registered too.")
        drafts.add(name, body)
        return LATEST

    problems = drafts.problems_of(subject, _body(options, check_import))
    text = [] if problems else [f"{options['file']} is compatible with {printable(subject)}."]
    print_document(current(), {"subject": subject, "is_compatible": not problems, "messages": problems}, text)
    if problems:
        refuse(client, subject, problems)


def _versions(client: HttpClient, subject: str | None, *, deleted: bool) -> Iterator[RegisteredSchema]:
    offset = 0
    while page := client.api.list_schemas(
        deleted=deleted, latest_only=subject is None, subject_prefix=subject, offset=offset, limit=PAGE
    ):
        yield from page
        if len(page) < PAGE:
            return
        offset += PAGE


@command()
@click.argument("subject", required=False)
@click.option(
    "--deleted", is_flag=True, help="Also list the subjects and versions that were deleted, but not permanently."
)
def list_schemas(*, subject: str | None, deleted: bool) -> None:
    """List the subjects with their last versions, or all versions of SUBJECT."""
    invocation = current()
    client = HttpClient.of(current())
    found = (row for row in _versions(client, subject, deleted=deleted) if subject in (None, row["subject"]))
    rows = [cast("RegisteredSchema", {name: value for name, value in row.items() if name != "schema"}) for row in found]
    if not rows and subject is not None:
        # This request fails with the registry's own message if the subject does not exist.
        client.api.list_subject_versions(subject)
    if not rows and not invocation.is_machine_readable:
        invocation.notice(client.empty_text("schemas", ": kraft schema register SUBJECT FILE"))
        return
    state = Column[RegisteredSchema]("DELETED", lambda row: "yes" if row["deleted"] else None)
    print_rows(invocation, (*COLUMNS, state) if deleted else COLUMNS, rows)
    if subject is None:
        client.say_if_limited(invocation)


def _find(client: HttpClient, subject: str, version: str) -> RegisteredSchema:
    return client.api.get_subject_version(subject, version, deleted=None if version == "latest" else True)


def _print_text(document: Mapping[str, object], lines: list[str]) -> None:
    """Print `document` if the format is JSON. Otherwise print the lines, unescaped if stdout is a file or pipe."""
    if current().is_machine_readable:
        print_document(current(), document, ())
    elif lines:
        print_data("\n".join(lines), is_one_line=False)


def _readable(text: str) -> str:
    """Return the text indented if it is JSON, because clients register JSON on one line. Other text stays unchanged."""
    try:
        return json.dumps(json.loads(text), indent=2, ensure_ascii=False)
    except (ValueError, RecursionError):
        return text


@command()
@click.argument("subject", required=False)
@click.argument("version", default="latest")
@click.option(
    *("--id", "schema_id"),
    type=click.IntRange(min=0),
    metavar="N",
    help="Print the schema with this id, as found in a record.",
)
def get(*, subject: str | None, version: str, schema_id: int | None) -> None:
    """Print the schema of a VERSION of SUBJECT, by default of its latest version."""
    if (subject is None) == (schema_id is None):
        raise click.UsageError("Name either a subject or an --id.")
    client = HttpClient.of(current())
    found: SchemaString = (
        client.api.get_schema_by_id(schema_id or 0) if subject is None else _find(client, subject, version)
    )
    text = found["schema"].removesuffix("\n")
    is_one_long_line = terminal_columns() is not None and "\n" not in text
    _print_text(found, [_readable(text) if is_one_long_line else text])


@command()
@click.argument("subject")
@click.argument("versions", metavar="[OLD] [NEW]", nargs=-1)
def diff(*, subject: str, versions: tuple[str, ...]) -> None:
    """Show how two versions of SUBJECT differ; each is a number, latest, or a file.

    \b
      kraft schema diff orders-value              the last two versions
      kraft schema diff orders-value 1            version 1 and the last one
      kraft schema diff orders-value order.avsc   the last version and a file
    """  # noqa: D301 - click's mark for "keep these lines"
    client = HttpClient.of(current())

    def side(name: str) -> tuple[str, list[str]]:
        if not _is_version(name):
            return name, _readable(read_text(Path(name))).splitlines()
        found = _find(client, subject, name)
        return f"{subject} version {found['version']}", _readable(found["schema"]).splitlines()

    if len(versions) > 2:
        raise click.UsageError("Name two versions at most.")
    if not versions and len(versions := tuple(map(str, client.api.list_subject_versions(subject)[-2:]))) == 1:
        raise Failure(f"{printable(subject)} has only one version: name a file to compare it with")
    if len(versions) == 1:
        versions = (*versions, "latest") if _is_version(versions[0]) else ("latest", *versions)
    (old_name, old), (new_name, new) = map(side, versions)
    lines = list(difflib.unified_diff(old, new, old_name, new_name, lineterm=""))
    _print_text({"old": old_name, "new": new_name, "lines": lines}, lines)
    if not lines:
        current().notice("They have the same text.")


def _is_version(name: str) -> bool:
    return name == "latest" or name.isdecimal()


@command()
@click.argument("subject", required=False)
@click.option(
    *("--set", "level"),
    type=click.Choice([*(level.value for level in Level), DEFAULT_LEVEL], case_sensitive=False),
    metavar="LEVEL",
    help="Set one of the levels above. The value default resets it.",
)
def compatibility(*, subject: str | None, level: str | None) -> None:
    """Show or set the compatibility level of SUBJECT. Without SUBJECT, show or set the default for all subjects.

    \b
      BACKWARD   a new schema can read records of the previous one (the default)
      FORWARD    the previous schema can read records of a new one
      FULL       both
      NONE       any schema is accepted
    BACKWARD_TRANSITIVE, FORWARD_TRANSITIVE, FULL_TRANSITIVE: check all versions.
    """  # noqa: D301 - click's mark for "keep these lines"
    client = HttpClient.of(current())
    if level is not None:
        wanted = None if level == DEFAULT_LEVEL else level
        confirm_changes(client, f"Set the compatibility level to {level}", [level_change(subject, wanted)])
        set_level(client, subject, wanted)
    api = client.api
    config = api.get_global_config() if subject is None else api.get_subject_config(subject, default_to_global=True)
    found = config["compatibilityLevel"]
    print_document(current(), {"subject": subject, "compatibility": found}, [found])


@command()
@click.argument("subject")
@click.argument("version", required=False)
@click.option(
    "--permanent",
    is_flag=True,
    help="Delete the schemas permanently. Records that were written with them can't be decoded any more.",
)
def delete(*, subject: str, version: str | None, permanent: bool) -> None:
    """Delete SUBJECT, or one VERSION of it. Without --permanent, records that were written with it stay readable.

    A terminal asks first, and a script needs -y.
    """
    invocation = current()
    client = HttpClient.of(current())
    if version is None:
        number = None
        name = printable(subject)
    else:
        number = _find(client, subject, version)["version"]
        name = f"version {number} of {printable(subject)}"
    question = f"Delete {name} permanently?" if permanent else f"Delete {name}?"

    def deletion(*, permanent: bool | None) -> Call[Any]:
        if number is None:
            return CALLS.delete_subject(subject, permanent=permanent)
        return CALLS.delete_subject_version(subject, number, permanent=permanent)

    confirm_unchanged(
        lambda: client.api.list_subject_versions(subject, deleted=True) if number is None else None,
        lambda _: confirm_loss(client, question, [deletion(permanent=permanent or None)]),
    )

    def remove(*, permanent: bool | None) -> list[int]:
        numbers = client.ask(deletion(permanent=permanent))
        return numbers if isinstance(numbers, list) else [numbers]

    try:
        # The registry deletes permanently only what is already soft-deleted, so that step comes first.
        deleted = remove(permanent=None)
    except RequestFailure as failure:
        if failure.error_code not in (Code.SUBJECT_SOFT_DELETED, Code.VERSION_SOFT_DELETED):
            raise
        if not permanent:
            raise Failure(f"{name} is deleted already; --permanent removes it", ExitCode.NOT_FOUND) from None
    if permanent:
        deleted = remove(permanent=True)
    document = {"subject": subject, "versions": deleted, "permanent": permanent}
    print_document(invocation, document, [f"Deleted {name}{' permanently' if permanent else ''}."])


def _pattern(text: str) -> re.Pattern[str]:
    try:
        return re.compile(text)
    except (re.error, OverflowError, RecursionError) as error:
        raise click.BadParameter(f"{text} is not a regular expression ({error}); write 'orders-.*|logs-.*'.") from None


@command()
@click.option("--from", "url", required=True, metavar="URL", help="The other registry, such as http://registry:8081.")
@click.option("--from-user", metavar="NAME", help="The user name or API key for the other registry.")
@click.option("--from-password-file", type=click.Path(path_type=Path), help="The file with that user's password.")
@click.option(
    "--from-ca-file",
    type=click.Path(path_type=Path),
    help="The CA certificate to trust for the other registry.",
)
@click.option(
    "--subjects", "pattern", type=_pattern, metavar="REGEX", help="Import only the subjects whose whole name matches."
)
@click.option("--dry-run", is_flag=True, help="Import nothing, but check that everything can be imported.")
def import_schemas(*, url: str, pattern: re.Pattern[str] | None, dry_run: bool, **login: Any) -> None:
    """Copy the schemas of another registry with their ids, versions and levels, so that its records stay readable.

    The command changes nothing if an id or a version already means a different schema here. Run it again to import new
    versions and soft deletions. A compatibility level that is set differently here is reported and kept.

    An unsupported version is skipped and reported, and the exit code is 1. Its id stays reserved.
    """
    invocation = current()
    source, base = _source_of(url, **login)
    is_wanted = None if pattern is None else pattern.fullmatch
    try:
        foreign = RegistryReader(source, base).read_to_import(is_wanted)
    except Failure as failure:
        raise Failure(f"--from {url}: {failure.message}", failure.exit_code) from None
    client = HttpClient.of(invocation)
    copy = importable_copy(client, foreign)
    added = None if dry_run else import_copy(client, copy)
    subjects = len({version.subject for version in copy.versions})
    contents = f"{count(len(copy.versions), 'version')} of {count(subjects, 'subject')}"
    text = f"{contents} can be imported." if added is None else f"Imported {contents}; {added:,} of them are new here."
    document = {
        "subjects": subjects,
        "versions": len(copy.versions),
        "added_versions": added,
        "left_out": [
            {"subject": subject, "version": number, "reason": reason}
            for (subject, number), reason in sorted(foreign.left_out.items())
        ],
        "unapplied_settings": foreign.unapplied_settings,
    }
    print_document(invocation, document, [text])
    for line in (*setting_lines(foreign), *(() if dry_run else _level_notices(client, copy, is_wanted))):
        invocation.notice(printable(line))
    if foreign.left_out:
        lines = "".join(f"\n  {printable(line)}" for line in left_out_lines(foreign))
        raise Failure(
            f"{count(len(foreign.left_out), 'version')} cannot be imported, so the records that name them cannot be "
            f"decoded here. An import reserves their ids.{lines}"
        )


def _level_notices(client: HttpClient, copy: RegistryCopy, is_wanted: Callable[[str], object] | None) -> Iterator[str]:
    """Yield a notice for each subject whose compatibility level here differs from that in the imported copy.

    An import keeps a level that is set here, because it cannot know on which side the level was changed.
    """
    try:
        levels = RegistryReader(client).other_levels(copy, is_wanted)
    except Failure as failure:
        yield f"The levels here were not compared with those there: {failure.message}."
        return
    for subject, (here, there) in levels.items():
        words = ["kraft", "schema", "compatibility", *([subject] if subject else []), "--set", there or "default"]
        yield (
            f"{subject or 'The registry'} keeps its level {here or 'default'}, but has {there or 'none of its own'} "
            f"there. To take that: {shlex.join(words)}"
        )


def _source_of(
    url: str, *, from_user: str | None, from_password_file: Path | None, from_ca_file: Path | None
) -> tuple[HttpClient, str]:
    """Return a client for the registry at `url`, and the URL's path, which goes in front of the registry's routes."""
    if (from_user is None) != (from_password_file is None):
        raise click.UsageError("--from-user and --from-password-file must be used together.")
    access = ServerAccess(
        login=None if from_user is None else Login(from_user, from_password_file), authority_file=from_ca_file
    )
    return registry_client(url, access, option="--from", login_option="--from-user")
