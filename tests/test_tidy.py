"""The project's rules that no linter knows: each message says what to do.

Rules are over what git would commit (tracked, or new and not ignored), so a file is judged before it is added. Where a
rule names a marker comment, the comment's reason is what a reviewer judges.
"""

import ast
import functools
import gc
import graphlib
import re
import subprocess
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.programs import skip_without

PROJECT = Path(__file__).resolve().parent.parent
PURE_PACKAGES = {"metadata", "schemas", "wire"}
PACKAGES = PURE_PACKAGES | {"api", "archive", "broker", "cli", "kraft", "kraft_log", "logstore", "runtime"}

GENERATED = {Path("kraft_log/api_types.py"), Path("kraft_log/core/protocol/routes.py")}
"""They grow with the routes, and no reader has to keep them in mind."""

MODULE_LINES_MAX = 600
FUNCTION_LINES_MAX = 80
FOLDER_FILES_MAX = 30
TEST_FOLDER_FILES_MAX = 35
FORWARDING_FILES_MAX = 20

NAMES_OF_NOTHING = {"common", "helper", "helpers", "manager", "misc", "util", "utils"}
KAFKA_WORDS = {
    "hw": "high_watermark",
    "leo": "log_end_offset",
    "isr": "in_sync_replicas",
    "elr": "eligible_leader_replicas",
}
FIELDS_OF_A_PROTOCOL = frozenset(
    {
        "isr_nodes",
        "last_known_elr",
        "is_under_min_isr",
        "under_min_isr_partition_ids",
        *(f"{state}_min_isr_partitions{count}" for state in ("under", "at") for count in ("", "_count")),
    }
)
"""Spelled as the wire or the HTTP body spells them; everything that is ours to name is written whole."""
IMPURE_CALLS = {"open", "print", "input", "uuid1", "uuid4", "now", "utcnow", "today", "fromtimestamp"}
CITED_INVARIANT = re.compile(r"(?<![\w\\%-])[DSTLGMQCVRHPE][1-9]\d?(?![\w:]\d|\w)")
POSTPONED = re.compile(r"\b(" + "|".join(("TO" + "DO", "FIX" + "ME", "X" + "XX", "HA" + "CK")) + r")\b")


@pytest.fixture(autouse=True, scope="module")
def no_garbage_collection():
    """It would walk the syntax trees of all files again and again, for half of the time."""
    gc.disable()
    yield
    code_lines_of.cache_clear()
    nodes_of.cache_clear()
    tree_of.cache_clear()
    gc.enable()


@functools.cache
def committed() -> tuple[Path, ...]:
    """Every file that git has or would add, relative to the checkout."""
    skip_without("git")
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    answer = subprocess.run(listing, cwd=PROJECT, capture_output=True, text=True, check=False)
    if answer.returncode != 0:
        pytest.skip("not a git checkout: there is nothing to tell project files from others by")
    paths = {Path(name) for name in answer.stdout.split("\0") if name}
    return tuple(sorted(path for path in paths if (PROJECT / path).is_file()))


def python_files(*, only: str | None = None) -> list[Path]:
    return [path for path in committed() if path.suffix == ".py" and only in (None, path.parts[0])]


@functools.cache
def text_of(path: Path) -> str:
    return (PROJECT / path).read_text(encoding="utf-8", errors="replace")


@functools.cache
def tree_of(path: Path) -> ast.Module:
    return ast.parse(text_of(path), filename=str(path))


@functools.cache
def nodes_of(path: Path) -> list[ast.AST]:
    """In no certain order, and without those that only say whether a name is read or written."""
    nodes: list[ast.AST] = [tree_of(path)]
    for node in nodes:
        for value in vars(node).values():
            if isinstance(value, list):
                nodes += [one for one in value if isinstance(one, ast.AST)]
            elif isinstance(value, ast.AST) and not isinstance(value, ast.expr_context):
                nodes += [value]
    return nodes


def is_script(path: Path) -> bool:
    return path.suffix == ".sh" or (path.suffix == "" and text_of(path).startswith("#!"))


def prose_and_code() -> list[Path]:
    known = {".py", ".md", ".toml", ".sh"}
    return [path for path in committed() if path.suffix in known or path.parts[0] in {"scripts", ".ci"}]


def none_of(violations: Iterator[str]) -> None:
    """Fail with the list itself, without a stack trace that says nothing more."""
    found = list(violations)
    if found:
        pytest.fail("\n".join(["", *found]), pytrace=False)


def called_name(call: ast.Call) -> str:
    function = call.func
    return function.attr if isinstance(function, ast.Attribute) else getattr(function, "id", "")


# --- size: what grows past these holds two ideas ---------------------------------------------------------------------


@functools.cache
def code_lines_of(path: Path) -> frozenset[int]:
    """The numbers of the lines that hold code.

    Comments, docstrings and blank lines are left out, so that a cap is never a reason to shorten an explanation. So
    are imports, which a reader skips.
    """
    lines = enumerate(text_of(path).split("\n"), 1)
    numbers = {number for number, line in lines if line.strip() and not line.lstrip().startswith("#")}
    for node in nodes_of(path) if path.suffix == ".py" else []:
        if is_docstring(node) or isinstance(node, ast.Import | ast.ImportFrom):
            numbers -= set(range(node.lineno, node.end_lineno + 1))
    return frozenset(numbers)


def is_docstring(node: ast.AST) -> bool:
    """Whether the statement is only a text, which documents a module, a class, a function or an attribute."""
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant) and isinstance(node.value.value, str)


def test_only_code_counts_against_a_cap(tmp_path):
    source = tmp_path / "explained.py"
    source.write_text(
        '"""A module,\nexplained."""\nimport os\n\ndef f():\n    """Why."""\n    # Because.\n    return os  # too\n'
    )
    assert code_lines_of(source) == {5, 8}


def test_a_module_fits_in_a_head():
    def too_long() -> Iterator[str]:
        for path in committed():
            if path in GENERATED:
                continue
            if (path.suffix == ".py" or is_script(path)) and (lines := len(code_lines_of(path))) > MODULE_LINES_MAX:
                yield f"{path}: {lines} lines of code, at most {MODULE_LINES_MAX}: split it, one idea a file"

    none_of(too_long())


def test_a_folder_of_the_product_can_be_seen_at_once():
    modules = Counter(
        str(path.parent.relative_to(PROJECT)) for package in PACKAGES for path in (PROJECT / package).rglob("*.py")
    )
    assert {folder for folder, count in modules.items() if count > FOLDER_FILES_MAX} == {"wire/messages"}


def test_a_folder_of_tests_can_be_seen_at_once():
    none_of(
        f"{folder}: {count} files, at most {TEST_FOLDER_FILES_MAX}: give it the product's subfolders, and `harness/`"
        for folder, count in Counter(path.parent for path in python_files(only="tests")).items()
        if count > TEST_FOLDER_FILES_MAX
    )


def test_a_function_fits_on_a_screen():
    def too_long() -> Iterator[str]:
        for path in python_files():
            for node in nodes_of(path):
                if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                    lines = len(code_lines_of(path).intersection(range(node.lineno, node.end_lineno + 1)))
                    if lines > FUNCTION_LINES_MAX:
                        yield (
                            f"{path}:{node.lineno}: {node.name} has {lines} lines of code, "
                            f"at most {FUNCTION_LINES_MAX}: name its second idea and make it a function"
                        )

    none_of(too_long())


# --- names -----------------------------------------------------------------------------------------------------------


def test_a_file_is_named_by_its_concept():
    def nameless() -> Iterator[str]:
        for path in python_files():
            for part in [*path.parts[:-1], path.stem]:
                if words := NAMES_OF_NOTHING & set(part.split("_")):
                    yield f"{path}: '{words.pop()}' names no concept: call it by the one thing that it holds"

    none_of(nameless())


def identifiers(path: Path) -> Iterator[tuple[int, str]]:
    for node in nodes_of(path):
        fields = vars(node)
        if isinstance(name := fields.get("id") or fields.get("attr") or fields.get("arg") or fields.get("name"), str):
            yield fields.get("lineno", 0), name


@functools.cache
def abbreviations_in(name: str) -> set[str]:
    return set() if name in FIELDS_OF_A_PROTOCOL else set(name.lower().split("_")) & KAFKA_WORDS.keys()


def test_kafkas_words_are_written_whole():
    def abbreviated() -> Iterator[str]:
        for path in python_files():
            for line, name in identifiers(path):
                for word in abbreviations_in(name):
                    yield f"{path}:{line}: {name}: write {KAFKA_WORDS[word]}, not {word}"

    none_of(abbreviated())


def test_a_module_opens_by_saying_what_it_owns():
    def silent() -> Iterator[str]:
        for path in python_files():
            if not ast.get_docstring(tree_of(path)):
                yield f"{path}: opens without a docstring: say what it owns, what it refuses, and its invariants"

    none_of(silent())


def test_a_package_describes_its_subfolders():
    def undescribed() -> Iterator[str]:
        for path in python_files():
            if path.name == "__init__.py" and path.parts[0] in PACKAGES and len(path.parts) > 2:
                parent = path.parent.parent / "__init__.py"
                if f"`{path.parent.name}/`" not in (ast.get_docstring(tree_of(parent)) or ""):
                    yield f"{parent}: say in its docstring what `{path.parent.name}/` holds"

    none_of(undescribed())


def test_the_architecture_is_a_map():
    assert len(text_of(Path("ARCHITECTURE.md")).split()) <= 2_500, "move the details to docs/internals/"


# --- nothing is left for later, nothing is silenced without a word ----------------------------------------------------


def test_nothing_is_left_for_later():
    def postponed() -> Iterator[str]:
        for path in prose_and_code():
            for number, line in enumerate(text_of(path).splitlines(), 1):
                if mark := POSTPONED.search(line):
                    yield f"{path}:{number}: {mark[0]}: do it now, or write in docs/ what is missing and why"
                if line.startswith(("<<<<<<< ", ">>>>>>> ")):
                    yield f"{path}:{number}: a conflict of a merge: take both sides' meaning"

    none_of(postponed())


SILENCED_WITH_REASON = re.compile(
    r"#\s*(?:ruff:\s*)?noqa:\s*[A-Z]+\d+(?:,\s*[A-Z]+\d+)*\s*[^\w\s]+\s*\w+"  # code, then a dash or #, then words
    r"|#\s*type:\s*ignore\[[\w,\s-]+\]\s*#\s*\w+"
    r"|#\s*pragma: no cover\s*[^\w\s]+\s*\w+"
)
SILENCED = re.compile(r"#\s*(?:(?:ruff:\s*)?noqa\b|type:\s*ignore\b|pragma: no cover)")


def test_a_silenced_check_says_why():
    def unexplained() -> Iterator[str]:
        for path in python_files():
            if path == Path(__file__).resolve().relative_to(PROJECT):
                continue
            for number, line in enumerate(text_of(path).splitlines(), 1):
                if len(SILENCED.findall(line)) > len(SILENCED_WITH_REASON.findall(line)):
                    yield (
                        f"{path}:{number}: add the code and the reason in the same line: "
                        "`# noqa: S603 - the command is our own` or `# type: ignore[misc]  # untyped library`"
                    )

    none_of(unexplained())


def test_a_skipped_test_says_why():
    def unexplained() -> Iterator[str]:
        for path in python_files(only="tests"):
            for node in nodes_of(path):
                if isinstance(node, ast.Attribute) and node.attr in {"skip", "skipif", "xfail"}:
                    line = text_of(path).splitlines()[node.lineno - 1 : node.lineno + 4]
                    if "mark" in ast.unparse(node) and "reason=" not in "".join(line):
                        yield f"{path}:{node.lineno}: {node.attr} without reason=: say what would make it run"

    none_of(unexplained())


# --- purity and timeouts ---------------------------------------------------------------------------------------------


def test_pure_packages_take_time_and_chance_as_arguments():
    """What an import contract cannot see: the builtin `open`, `datetime.now`, `uuid4`."""

    def impure() -> Iterator[str]:
        for path in python_files():
            if path.parts[0] in PURE_PACKAGES:
                for node in nodes_of(path):
                    if isinstance(node, ast.Call) and (name := called_name(node)) in IMPURE_CALLS:
                        yield f"{path}:{node.lineno}: calls {name}(): take the value as an argument instead"

    none_of(impure())


USERS_OF_THE_DEFAULT_POOL = {
    "api/http/metrics/node_series.py": "two short reads of /proc, which must not wait behind clients' computations",
    "api/http/protocol/kept_reply.py": "each document is built once",
    "api/http/routing/dispatch.py": "each module is imported once",
    "runtime/background/client_threads.py": "only on the loops of tests and of the simulator",
}


def test_clients_work_stays_out_of_the_default_pool():
    """That pool grows with the host's cores, and its threads then starve the node's loop (L9)."""
    none_of(
        f"{path}: use `in_thread` of runtime/background/client_threads.py, or an executor with a bound of its own"
        for package in ("api", "archive", "broker", "kraft", "runtime")
        for path in python_files(only=package)
        if re.search(r"\bto_thread\b|run_in_executor\(\s*None", text_of(path))
        and str(path) not in USERS_OF_THE_DEFAULT_POOL
    )


def test_tests_wait_for_conditions_not_for_guesses():
    def guesses() -> Iterator[str]:
        for path in python_files(only="tests"):
            lines = text_of(path).splitlines()
            for node in nodes_of(path):
                sleeps = isinstance(node, ast.Call) and called_name(node) == "sleep"
                if (
                    sleeps
                    and ast.unparse(node.func) in {"time.sleep", "sleep"}
                    and not re.search(r"# sleeps: \w+", lines[node.lineno - 1])
                ):
                    yield (
                        f"{path}:{node.lineno}: sleeps: wait for the condition itself; the pause inside a loop "
                        "that polls one carries `# sleeps: why there is nothing to wait on`"
                    )

    none_of(guesses())


# --- the shape of the checkout ---------------------------------------------------------------------------------------


def test_no_package_hides_under_tests():
    def packages() -> Iterator[str]:
        for path in python_files(only="tests"):
            if path.name == "__init__.py":
                yield f"{path}: remove it: pytest imports tests by path (--import-mode=importlib)"

    none_of(packages())


def test_no_file_imports_from_a_file_of_tests():
    def imported(node: ast.AST) -> list[str]:
        if isinstance(node, ast.ImportFrom):
            return [f"{node.module}.{alias.name}" for alias in node.names]
        return [alias.name for alias in node.names] if isinstance(node, ast.Import) else []

    def borrowed() -> Iterator[str]:
        for path in python_files(only="tests"):
            for node in nodes_of(path):
                for name in imported(node):
                    if name.startswith("tests.") and ".test_" in name:
                        yield f"{path}:{node.lineno}: imports {name}: move it to a file whose name says what it holds"

    none_of(borrowed())


def imports_of_bundle_module(path: Path) -> Iterator[str]:
    for node in nodes_of(path):
        if isinstance(node, ast.ImportFrom) and node.module == "kraft_bundle":
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and (node.module or "").startswith("kraft_bundle."):
            yield node.module.removeprefix("kraft_bundle.")


def imports_of_console_module(path: Path) -> list[str]:
    return re.findall(r'(?:from |import[ (])"\./(\w+)\.js"', text_of(path))


@pytest.mark.parametrize(
    ("pattern", "imports_of"),
    [("kraft_bundle/*.py", imports_of_bundle_module), ("console/assets/*.js", imports_of_console_module)],
)
def test_there_is_no_import_circle_where_the_contracts_do_not_reach(pattern, imports_of):
    """Late imports count too. If this fails, move what both modules need into a third one."""
    imports = {path.stem: set(imports_of(path)) for path in committed() if path.match(pattern)}
    assert any(imports.values())
    graphlib.TopologicalSorter(imports).prepare()  # its CycleError names the circle


def test_what_has_a_shebang_can_be_run():
    def unrunnable() -> Iterator[str]:
        for path in committed():
            if path.parts[0] in {"scripts", ".ci"} and path.suffix in {"", ".sh", ".py"}:
                runnable = bool((PROJECT / path).stat().st_mode & 0o100)
                if runnable != text_of(path).startswith("#!"):
                    yield f"{path}: what is run has a shebang and its executable bit (chmod +x), what is not has none"

    none_of(unrunnable())


def test_no_further_route_answers_differently_when_a_node_asks():
    files = [path for path in python_files(only="api") if "is_forwarded(" in text_of(path)]
    assert len(files) <= FORWARDING_FILES_MAX, "ask another node with a BrokerCall: see docs/internals/extending.md"


def test_a_cited_invariant_is_defined():
    defined = re.findall(r"^### ([DSTLGMQCVRHPE]\d+): ", text_of(Path("docs/internals/invariants.md")), re.MULTILINE)
    assert len(set(defined)) == len(defined), "docs/internals/invariants.md defines a number twice"

    def undefined() -> Iterator[str]:
        for path in committed():
            if path.suffix in {".py", ".md", ".txt"}:
                for name in set(CITED_INVARIANT.findall(text_of(path))) - set(defined):
                    yield f"{path}: cites {name}: state it in docs/internals/invariants.md, or cite one that is there"

    none_of(undefined())


def test_decisions_are_numbered():
    decisions = [path for path in committed() if path.parts[:3] == ("docs", "internals", "decisions")]
    numbers = [path.name[:4] for path in decisions]
    assert all(map(str.isdigit, numbers)), "a decision's name begins with its number, such as 0028"
    assert len(set(numbers)) == len(numbers), "docs/internals/decisions/ uses a number twice: rename the newer one"


def test_links_between_pages_lead_somewhere():
    def broken() -> Iterator[str]:
        for path in committed():
            if path.suffix == ".md":
                for target in re.findall(r"\]\(([^)#\s]+)[^)]*\)", text_of(path)):
                    if "://" not in target and not (PROJECT / path.parent / target).exists():
                        yield f"{path}: links to {target}, which is not there"

    none_of(broken())
