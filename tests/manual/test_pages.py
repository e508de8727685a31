"""Every command and every Python program of the README, the tutorial and the guides works as its page says."""

import re
import shutil
import subprocess
import sys

import pytest

from tests.manual import cheat_sheet
from tests.manual.blocks import PROJECT, RUNNABLE_LANGUAGES, blocks_of, pages_that_run
from tests.manual.newcomer import IMITATION_VARIABLE, NAMESPACES

each_page = pytest.mark.parametrize("page", pages_that_run(), ids=lambda page: str(page.relative_to(PROJECT)))


@pytest.fixture(scope="module")
def follow():
    if (
        not shutil.which("unshare")
        or subprocess.run([*NAMESPACES, "true"], capture_output=True, check=False).returncode
    ):
        pytest.skip("the pages use the default ports, so they need a user who may make namespaces with unshare")
    if not shutil.which("curl"):
        pytest.skip("the pages need curl")

    def run(page):
        command = [sys.executable, "-m", "tests.manual.newcomer", page]
        return subprocess.run(command, cwd=PROJECT, capture_output=True, text=True, check=False)

    return run


@pytest.mark.regression
@each_page
def test_a_newcomer_can_follow_the_page(page, follow):
    result = follow(page)
    assert result.returncode == 0, result.stderr


@pytest.mark.regression
@pytest.mark.timeout(600)
@pytest.mark.parametrize("tool", cheat_sheet.TOOLS)
def test_the_cheat_sheets_examples_do_what_their_headings_say(tool, follow, tmp_path):
    page = tmp_path / "page.md"
    page.write_text(cheat_sheet.page_for(tool))
    result = follow(page)
    assert result.returncode == 0, result.stderr


@pytest.mark.regression
def test_the_examples_for_slow_links_work_as_the_reference_says(follow, tmp_path):
    reference = (PROJECT / "docs/reference/python-client.md").read_text(encoding="utf-8")
    section = reference.partition("\n## Slow links and distant clients\n")[2].partition("\n## ")[0]
    page = tmp_path / "page.md"
    page.write_text(section)
    assert {block.language for block in blocks_of(page)} >= set(RUNNABLE_LANGUAGES)
    result = follow(page)
    assert result.returncode == 0, result.stderr


def test_each_task_of_the_cheat_sheet_has_a_check_and_all_tools():
    tasks = cheat_sheet.tasks()
    assert list(tasks) == list(cheat_sheet.CHECKS)
    for heading, examples in tasks.items():
        missing = set(cheat_sheet.TOOLS) - examples.keys()
        assert missing == ({"kafka"} if heading in cheat_sheet.JOB_CHECKS else set()), heading


@pytest.mark.regression
@pytest.mark.skipif(not shutil.which("ps"), reason="without /proc, Kraft needs the program ps")
def test_the_tutorial_works_with_the_calls_of_macos(follow, monkeypatch, tmp_path):
    monkeypatch.setenv(IMITATION_VARIABLE, str(PROJECT / "tests/runtime/imitated_macos"))
    monkeypatch.setenv("KRAFT_TEST_FULL_SYNCS", str(tmp_path / "syncs"))
    result = follow(PROJECT / "docs/start/tutorial.md")
    assert result.returncode == 0, result.stderr
    assert ".log\n" in (tmp_path / "syncs").read_text(), "segments are synced with F_FULLFSYNC"


@each_page
def test_no_command_escapes_the_test_in_a_block_of_another_language(page):
    command = re.compile(r"(?m)^(\$ |kraft [a-z]+ |curl |from \w+ import |import \w+$)")
    assert [
        block.line
        for block in blocks_of(page)
        if not block.language
        or (block.language not in RUNNABLE_LANGUAGES and not block.mark and command.search(block.text))
    ] == [], "begin the block with ```sh or ```python, and put what it prints into a block of its own"


@pytest.mark.sampled(1)
@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("```sh\nfalse\necho later\n```", "exit code 1"),
        ("```sh\nfalse && echo later\n```", "exit code 1"),
        ("```python\nraise KeyError\n```", "KeyError"),
        ("<!-- fails -->\n```sh\ntrue\n```", "exit code 0"),
        ("```sh\necho 41\n```\n<!-- output -->\n```text\n42\n```", "did not print: ['42']"),
        ("```sh\nA=1.5\n```\n```sh\necho $A s\n```\n<!-- output, numbers vary -->\n```text\n20 s\n```", None),
        ("```sh\nprintf a; echo c >&2; echo b\n```\n<!-- output -->\n```text\nab\nc\n```", None),
        ("<!-- needs: another host -->\n```sh\nfalse\n```", None),
    ],
)
def test_the_newcomer_notices_what_differs_from_the_page(text, complaint, follow, tmp_path):
    page = tmp_path / "page.md"
    page.write_text(text + "\n")
    result = follow(page)
    assert result.returncode == (1 if complaint else 0), result.stderr
    assert (complaint or "") in result.stderr
