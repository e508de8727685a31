"""What the documentation says is what the code does: keys, defaults, routes, commands, links.

A key, route, command or option that only one of the two knows fails here, with what to add or take out.
"""

import inspect
import re
import shlex
import subprocess
from pathlib import Path

import click
import pytest

import kraft_log
from api.http.metrics.declarations import METRICS
from api.http.metrics.metric import Kind
from broker.configuration.broker_configs import describe_broker
from broker.configuration.config import load_config
from broker.configuration.config_keys import KEYS
from kraft_log.core.protocol.routes import Routes
from metadata.group_configs import GROUP_CONFIGS
from metadata.topic_configs import TOPIC_CONFIGS
from scripts import condition_table, feature_table
from scripts.manual import references, site
from scripts.settings_tables import PAGES as PAGES_WITH_SETTINGS
from scripts.settings_tables import filled
from tests.programs import skip_without

ROOT = Path(__file__).resolve().parent.parent
PAGES = sorted(page for page in (ROOT / "docs").rglob("*.md") if page.parent.name != "decisions")
LINKING_PAGES = sorted(
    page
    for pattern in ("*.md", "docs/**/*.md", "examples/*.md", "scripts/**/*.md", "tests/*/README.md")
    for page in ROOT.glob(pattern)
)
CONFIGURATION = (ROOT / "docs" / "reference" / "configuration.md").read_text()
TOPIC_SETTINGS = (ROOT / "docs" / "reference" / "topic-settings.md").read_text()
GROUP_SETTINGS = (ROOT / "docs" / "reference" / "group-settings.md").read_text()
HTTP_ERRORS = (ROOT / "docs" / "reference" / "http-errors.md").read_text()
KAFKA_APIS = (ROOT / "docs" / "reference" / "kafka-apis.md").read_text()
LIMITS = (ROOT / "docs" / "reference" / "limits.md").read_text()
INVARIANTS = (ROOT / "docs" / "internals" / "invariants.md").read_text()

SETTINGS, DEFAULTS = "Settings", "Defaults for all topics"
COMBINED = {"node_id", "roles", "voters", "peer_listener", "http_listeners", "kafka_listeners"}

# -- configuration.md ------------------------------------------------------------------------------------------------


def rows(text, heading):
    """The cells of every table row below a `## heading`, without its head."""
    section = re.split(rf"^## {re.escape(heading)}$", text, maxsplit=1, flags=re.MULTILINE)[1].split("\n## ")[0]
    lines = [line for line in section.splitlines() if line.startswith("|")]
    return [[cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]] for line in lines[2:]]


@pytest.mark.parametrize("page", PAGES_WITH_SETTINGS, ids=lambda page: page.stem)
def test_the_tables_of_settings_say_what_is_declared(page):
    assert page.read_text() == filled(page), "run scripts/check --fix, which fills the tables, and see git diff"


def test_every_setting_has_a_row():
    def keys(text, heading):
        return [row[0].strip("`") for row in rows(text, heading)]

    headings = re.findall(r"^## (.*)$", CONFIGURATION, re.MULTILINE)
    documented = [key for heading in headings for key in keys(CONFIGURATION, heading)]
    missing = "add a row that begins with | `the.key` | to the table where it belongs, then run scripts/check --fix"
    documented += keys(GROUP_SETTINGS, "Defaults for all groups")
    assert sorted(GROUP_CONFIGS) == sorted(keys(GROUP_SETTINGS, SETTINGS)), missing
    assert sorted([*documented, *keys(TOPIC_SETTINGS, DEFAULTS)]) == sorted(KEYS), missing
    assert sorted(TOPIC_CONFIGS) == sorted(keys(TOPIC_SETTINGS, SETTINGS)), missing


def test_defaults_that_other_settings_make_are_those_of_a_node_without_any():
    shown = {entry.name: entry.value for entry in describe_broker(load_config(None, {}, [])[0], {})}
    said = {name: re.fullmatch("`([^`]+)`", key.default_text) for name, key in KEYS.items() if key.field in COMBINED}
    assert {name: shown[name] for name in said} == {name: text[1] for name, text in said.items()}


# -- routes.md and http-errors.md -------------------------------------------------------------------------------------


def served_routes():
    from api.http.routes import routes  # noqa: PLC0415 - aiohttp takes a good part of a second

    return {f"{route.method} {route.path}" for route in routes()}


def test_the_tables_list_every_route_once_and_say_what_is_declared():
    from scripts import route_tables  # noqa: PLC0415 - as above

    listed = [route for page in route_tables.PAGES for route in route_tables.routes_in(page)]
    parts_of_the_console = {route for route in served_routes() if route.startswith("GET /console/")}
    assert sorted(listed) == sorted(served_routes() - parts_of_the_console), "add or remove a row | `GET C/path` | |"
    for page in route_tables.PAGES:
        assert page.read_text() == route_tables.filled(page), "run scripts/check --fix, which fills the tables"


def test_the_tables_of_parameters_say_what_is_declared():
    from scripts import parameter_tables  # noqa: PLC0415 - as above

    page = parameter_tables.PAGE.read_text()
    assert page == parameter_tables.filled(), "run scripts/check --fix, which fills the tables"
    assert "| `timeout` | How long to wait for the acknowledgement, in ms. Default: `30000`. | 1 to 120000 |" in page


def test_every_address_in_an_example_is_a_route():
    patterns = [
        (method, re.compile(re.sub(r"\\\{\w+\\\}", r"[^/]+", re.escape(path)) + r"$"))
        for method, path in (route.split(" ", 1) for route in served_routes())
    ]
    for page in (ROOT / "README.md", *PAGES):
        for host, path in re.findall(
            r"(?<!kraft://)(\$C|127\.0\.0\.1:\d+|localhost:\d+)(/[^\s\"'?`]+)", page.read_text()
        ):
            full = "/v3/clusters/-" + path if host == "$C" else path
            assert any(pattern.match(full) for _, pattern in patterns), f"{page.name}: {path} is no route"


def test_every_error_code_is_in_the_table():
    from api.http.protocol import errors, group_errors  # noqa: PLC0415 - as above

    codes = {
        value for name, value in {**vars(errors), **vars(group_errors)}.items()
        if name.isupper() and isinstance(value, int) and value >= 400 and not name.endswith(("_S", "_MAX"))
    }  # fmt: skip
    table = "\n".join(line for line in HTTP_ERRORS.splitlines() if line.startswith("|"))
    named = {int(number) for number in re.findall(r"\b(\d{3}|\d{5})\b", table)}
    assert {code for code in codes if code not in named and code != errors.PAYLOAD} == set()


# -- kafka-apis.md and limits.md --------------------------------------------------------------------------------------


def test_the_page_lists_every_kafka_api_in_its_versions_and_no_other():
    from api.kafka.registry import VERSIONS  # noqa: PLC0415 - as above
    from wire.messages import API  # noqa: PLC0415 - as above

    def shown(versions):
        return str(versions[0]) if len(versions) == 1 else f"{versions[0]}-{versions[-1]}"

    served = [[str(key.value), API[key].name, shown(VERSIONS[key])] for key in sorted(VERSIONS)]
    assert rows(KAFKA_APIS, "What is served") == served


def test_the_page_has_the_limits_of_the_kafka_api():
    from api.kafka.settings import MIB, KafkaSettings  # noqa: PLC0415 - as above

    settings = KafkaSettings()
    wanted = {
        "size of a request (`socket.request.max.bytes`)": f"{settings.request_bytes_max // MIB} MiB",
        "size of a fetch response (`fetch.max.bytes`)": f"{settings.fetch_bytes_max // MIB} MiB",
        "wait of a fetch for records": f"{settings.fetch_wait_ms_max // 1000} s",
        "wait of a write for its replicas": f"{settings.produce_timeout_ms_max // 1000} s",
        "requests in flight on a connection": str(settings.pipelined_requests_max),
    }
    assert {row[0]: row[1] for row in rows(LIMITS, "Kafka") if row[0] in wanted} == wanted


# -- commands --------------------------------------------------------------------------------------------------------


def command_lines():
    """Every `kraft ...` in a code span or block of README and docs: (page, words)."""
    for page in (ROOT / "README.md", *PAGES):
        text = page.read_text()
        blocks = re.findall(r"^ *```\w*\n(.*?)^ *```$", text, flags=re.MULTILINE | re.DOTALL)
        prose = re.sub(r"^ *```.*?^ *```$", "", text, flags=re.MULTILINE | re.DOTALL)
        lines = [line for block in blocks for line in block.splitlines()]
        lines += [span.replace("\n", " ") for span in re.findall(r"`([^`]*)`", prose)]
        if page.name == "command-options.md":  # in `--help`, an example's explanation follows after several spaces
            lines = [line.strip().split("  ")[0] for line in lines]
        for line in lines:
            for piece in re.split(r"&&|\|(?!\w)|;|ExecStart=\S*/(?=kraft)", line.split("  #")[0]):
                words = piece.strip().removeprefix("$ ").strip()
                words = re.sub(r"^(?:\w+=\S+ )+", "", words)
                if re.match(r"kraft [a-z-]+(?!\S)", words):  # `kraft node: ...` is what a node says
                    yield page.name, words


def resolve(words):
    """The click command that the words name, and its remaining words."""
    from cli.main import root  # noqa: PLC0415 - the click tree is only wanted here

    context = click.Context(root, info_name="kraft")
    command, rest = root, words
    while isinstance(command, click.Group):
        rest = drop_group_options(command, rest)
        if not rest or rest[0].startswith("-"):
            return command, rest
        found = command.get_command(context, rest[0])
        if found is None:
            return None, rest
        command, rest = found, rest[1:]
    return command, rest


def drop_group_options(group, words):
    """Options may stand before the command: `kraft -b HOST topic list`."""
    while words and words[0].startswith("-"):
        option = next((p for p in group.params if words[0] in p.opts), None)
        if option is None:
            return words
        words = words[1 if getattr(option, "is_flag", False) else 2 :]
    return words


def without_shell(text):
    """`kraft a < file > out 2>&1` is `kraft a`."""
    return re.split(r"\s(?:<|>|2>|&$)", text)[0]


def test_every_command_and_option_that_is_named_exists():
    problems = []
    count = 0
    for page, text in command_lines():
        words = shlex.split(without_shell(text))[1:]
        words = [word for word in words if word not in ("...", "…")]
        if words and "|" in words[0]:
            words = [words[0].split("|")[0], *words[1:]]
        count += 1
        command, rest = resolve(words)
        if command is None:
            problems.append(f"{page}: `{text}`: there is no command {rest[0]}")
            continue
        known = {name for parameter in command.params for name in (*parameter.opts, *parameter.secondary_opts)}
        for word in rest:
            option = word.split("=")[0]
            if re.match(r"--?[A-Za-z]", option) and option not in known | {"--help", "-h"}:
                problems.append(f"{page}: `{text}`: {command.name} has no option {option}")
    assert problems == []
    assert count > 20, "the commands in the pages are not found any more"


# -- the generated references ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", references.WRITERS)
def test_a_generated_reference_says_what_the_code_declares(name):
    is_current = references.WRITERS[name]() == (references.FOLDER / name).read_text()
    assert is_current, "run scripts/check --fix, which writes the page, and see git diff"


def test_the_reference_has_every_method_of_the_client():
    """The generator reads the sources, so this test asks the running classes."""
    classes = anchors(references.FOLDER / "python-classes.md")
    for name in kraft_log.__all__:
        if isinstance(one := getattr(kraft_log, name), type) and not issubclass(one, Exception | tuple):
            for method, _ in inspect.getmembers(one, inspect.isfunction):
                owners = {f"{owner.__name__}{method}".lower() for owner in one.__mro__}
                assert method.startswith("_") or owners & classes, f"{name}.{method}"
    listed = re.findall(r"\| `(\w+)\(", (references.FOLDER / "routes.md").read_text())
    assert sorted(listed) == sorted(name for name in vars(Routes) if name[0] != "_")


def test_the_declared_metrics_are_those_that_a_node_reports():
    sources = "".join(path.read_text() for path in (ROOT / "api" / "http" / "metrics").glob("*_series.py"))
    assert set(re.findall(r'"((?:kafka|kraft|process)_\w+)"', sources)) == set(METRICS)
    assert [name for name, metric in METRICS.items() if name.endswith("_total") != (metric.kind is Kind.COUNTER)] == []


# -- the pages -------------------------------------------------------------------------------------------------------


def anchors(page):
    headings = re.findall(r"^#+ (.*)$", page.read_text(), flags=re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("page", LINKING_PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_every_link_leads_somewhere(page):
    for target in re.findall(r"\]\(([^)\s]+)\)", page.read_text()):
        if "://" in target:
            continue
        name, _, anchor = target.partition("#")
        there = (page.parent / name).resolve() if name else page
        assert there.exists(), f"{page.name}: {target}"
        if anchor:
            assert anchor in anchors(there), f"{page.name}: {target}"


INVARIANT = re.compile(
    r"(?P<number>[A-Z]\d+): [^\n]+\n\n(?P<rule>[A-Z].{60,}\.)\n\n\*\*Why it matters\.\*\* .+\.\n\n"
    r"(?P<files>- Upheld by: .+\n- Proven by:\s+`tests/.+)",
    re.DOTALL,
)


def test_each_invariant_is_named_by_the_files_that_uphold_it_and_by_the_tests_that_prove_it():
    sections = [section.split("\n## ")[0] for section in INVARIANTS.split("\n### ")[1:]]
    assert sections
    assert "\n|" not in INVARIANTS, "state an invariant in a section like the others, not in a table"
    malformed = [section.splitlines()[0] for section in sections if not INVARIANT.fullmatch(section)]
    assert malformed == [], "an invariant has a number, a rule, a reason, its files and its tests"
    silent = [
        f"{path} does not name {invariant['number']}"
        for invariant in map(INVARIANT.fullmatch, sections)
        for path in re.findall(r"`([\w/]+\.py)`", invariant["files"])
        if not re.search(rf"(?i)(?<![a-z0-9]){invariant['number']}(?![0-9])", (ROOT / path).read_text())
    ]
    assert silent == []


def test_the_files_that_a_page_names_exist():
    text = "\n".join(page.read_text() for page in (*PAGES, ROOT / "ARCHITECTURE.md", ROOT / "CONTRIBUTING.md"))
    named = set(
        re.findall(
            r"`((?:api|archive|broker|cli|kraft|kraft_bundle|kraft_log|logstore|metadata|runtime|schemas|wire|scripts|tests)/[\w/]+\.(?:py|txt))`",
            text,
        )
    )
    assert named
    assert {name for name in named if not (ROOT / name).exists()} == set()


def test_every_page_is_in_an_index_and_so_in_the_navigation_of_the_site():
    listed = re.findall(r"'([\w/-]+\.md)'", repr(site.navigation(site.INDEX)))
    names = [str(page.relative_to(ROOT / "docs")).replace("README", "index") for page in PAGES]
    assert [name for name in names if name not in listed] == [], "add a line to the README.md of the page's folder"


def test_the_folders_and_patterns_in_the_table_of_features_exist():
    table = rows((ROOT / "CONTRIBUTING.md").read_text(), "Where each feature is")
    paths = [path for row in table for path in re.findall(r"`([^`]+)`", row[1] + row[2])]
    assert paths
    assert [path for path in paths if not any(ROOT.glob(path))] == []


def test_only_the_pages_about_upgrades_say_which_metadata_version_a_feature_needs():
    """A new cluster has the latest version, so the other pages would burden most readers with the past."""
    pages = [page for page in (ROOT / "README.md", *PAGES) if page.parent.name != "internals"]
    naming = {page.name for page in pages if re.search(r"(?i)metadata\s+version\s+(?:below\s+)?\d", page.read_text())}
    assert naming - {"upgrade.md"} == {"older-clusters.md"}


def test_the_table_of_conditions_says_what_is_declared():
    """The test of links then checks that each recipe exists."""
    assert condition_table.PAGE.read_text() == condition_table.filled(), "run scripts/check --fix"


def test_the_table_of_features_says_what_is_declared():
    assert feature_table.PAGE.read_text() == feature_table.filled(), "run scripts/check --fix"


def test_every_alert_leads_to_a_recipe():
    operate = ROOT / "docs" / "operate"
    alerts = re.findall(r"- alert: (\w+)", (operate / "monitoring" / "alerts.yml").read_text())
    assert sorted(re.findall(r"`(Kraft[A-Z]\w+)`", (operate / "troubleshooting.md").read_text())) == sorted(alerts)


def test_the_pages_that_code_names_exist():
    skip_without("git")
    sources = subprocess.run(
        ["git", "grep", "-ohE", r"docs/[a-z0-9/-]+\.(md|yml|json)"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    if sources.returncode > 1:
        pytest.skip("not a git checkout: there is no list of the project's files")
    assert sorted(name for name in set(sources.stdout.split()) if not (ROOT / name).exists()) == []


def test_the_page_has_the_limits_of_the_http_api():
    from api.http.reads.partition_records import POLL_TIMEOUT_MS_MAX  # noqa: PLC0415 - aiohttp takes a good part of a second
    from api.http.settings import MIB, HttpSettings  # noqa: PLC0415 - as above
    from api.http.writes.bundles import PARTS_MAX  # noqa: PLC0415 - as above

    config, _ = load_config(None, {}, [])
    settings = HttpSettings()
    wanted = {
        "size of a body, also after gunzip (`http.body.max.bytes`)": f"{config.http_body_max_bytes // MIB} MiB",
        "records in a request": f"{settings.batch_records_max:,}",
        "parts in a `records:bundle`": f"{PARTS_MAX:,}",
        "entries in a `records:batch`": f"{settings.batch_entries_max:,}",
        "wait of a long poll": f"{POLL_TIMEOUT_MS_MAX // 1000} s",
        "time to send the headers of a request": f"{config.http_header_timeout_ms // 1000} s",
        "time to send a body while the node is short of memory": f"{config.http_body_timeout_ms // 1000} s",
        "silence in a streamed body": f"{settings.stream_idle_s:.0f} s",
    }
    assert {row[0]: row[1] for row in rows(LIMITS, "HTTP") if row[0] in wanted} == wanted
