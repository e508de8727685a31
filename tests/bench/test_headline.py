"""The command for the README's table keeps its rows, refuses a busy machine, and changes only its own tables."""

import subprocess
from pathlib import Path

import pytest

from scripts.bench.headline import __main__ as command
from scripts.bench.headline import machine, pages, row_process
from scripts.bench.headline.figures import SAVED_FILE, Figure, FinishedRow, Results
from tests.programs import skip_without

PROJECT = Path(__file__).parents[2]
PAGE = f"before\n\n{pages.BEGIN}\nan old table\n{pages.END}\n\nafter\n"


def new_results(release="1.2.3"):
    return Results(release=release, machine="2 cores of a chip", kafka_version="4.4.0")


def tables_of(*figures):
    results = new_results()
    results.rows["row"] = FinishedRow(list(figures), "abc", 1)
    return pages.tables(results, ["row"])


class Bench:
    """A project with the four pages, whose three rows only count how often they are measured."""

    def __init__(self, project):
        self.project = project
        self.measured = []
        self.failing = set()
        self.jit_share = 0.05
        for page in pages.PAGES.values():
            (project / page).parent.mkdir(parents=True, exist_ok=True)
            (project / page).write_text(PAGE)
        (project / "node.py").write_text("slow")
        self.git("init")
        self.commit()

    def git(self, *words):
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "commit.gpgsign=false"]
        subprocess.run(["git", *identity, *words], cwd=self.project, check=True, capture_output=True)

    def commit(self):
        self.git("add", "--", ".", ":!build")
        self.git("commit", "--message", "a change")

    def measure(self, name, _plan):
        self.measured.append(name)
        if name in self.failing:
            return None
        return [Figure(measure=name, kraft=f"run {len(self.measured)}", kafka="1 /s", jit_share=self.jit_share)]

    def run(self, *words, release="1.2.3"):
        command.run(command.parse(words), new_results(release), self.project)

    def readme(self):
        return (self.project / "README.md").read_text()


@pytest.fixture
def bench(tmp_path, monkeypatch):
    skip_without("git")
    made = Bench(tmp_path)
    monkeypatch.setattr(command, "ROWS", dict.fromkeys(["a", "b", "c"]))
    monkeypatch.setattr(command, "_output", lambda *_: "abc")
    monkeypatch.setattr(row_process, "measure", made.measure)
    monkeypatch.setattr(machine, "require_quiet", lambda **_: None)
    monkeypatch.setattr("os.sync", lambda: None)
    return made


def test_a_run_replaces_only_the_table_and_names_the_release_and_the_machine(bench):
    bench.run()
    assert bench.readme() == (
        f"before\n\n{pages.BEGIN}\n\n"
        "Release 1.2.3 on 2 cores of a chip:\n\n"
        "| measure | Kraft | Kafka 4.4.0 |\n"
        "| --- | --- | --- |\n"
        "| a | run 1 | 1 /s |\n"
        "| b | run 2 | 1 /s |\n"
        "| c | run 3 | 1 /s |\n"
        f"\n{pages.END}\n\nafter\n"
    )
    assert "| a | run 1 | 1 /s |  |  | 5% |" in (bench.project / "scripts/bench/results/nodes.md").read_text()


def test_a_failed_row_writes_no_page_and_the_next_run_measures_only_that_row(bench):
    bench.failing = {"b"}
    with pytest.raises(SystemExit, match=r"--rows b$"):
        bench.run()
    assert bench.readme() == PAGE
    bench.failing = set()
    bench.run()
    assert bench.measured == ["a", "b", "c", "b"]
    assert "| a | run 1 | 1 /s |\n| b | run 4 | 1 /s |\n| c | run 3 | 1 /s |" in bench.readme()


def test_a_machine_that_becomes_busy_costs_no_finished_row(bench, monkeypatch):
    def refuse_after_one_row(**_):
        if bench.measured:
            raise SystemExit("busy")

    monkeypatch.setattr(machine, "require_quiet", refuse_after_one_row)
    with pytest.raises(SystemExit, match="busy"):
        bench.run()
    monkeypatch.setattr(machine, "require_quiet", lambda **_: None)
    bench.run()
    assert bench.measured == ["a", "b", "c"]


def test_a_row_that_is_measured_again_replaces_only_its_own_line(bench):
    bench.run()
    bench.run("--rows", "a")
    assert "| a | run 4 | 1 /s |\n| b | run 2 | 1 /s |" in bench.readme()


def test_single_rows_write_no_page_while_others_are_missing(bench):
    bench.run("--rows", "a")
    assert bench.readme() == PAGE


@pytest.mark.parametrize(("words", "release"), [(["--restart"], "1.2.3"), ([], "1.2.4")])
def test_a_restart_or_another_release_measures_all_rows_again(bench, words, release):
    bench.run()
    bench.run(*words, release=release)
    assert bench.measured == ["a", "b", "c"] * 2


@pytest.mark.parametrize("is_committed", [True, False])
@pytest.mark.parametrize("file", ["node.py", "new_module.py"])
def test_rows_of_other_code_in_the_same_release_are_measured_again(bench, file, is_committed):
    (bench.project / "node.py").write_text("not committed")
    bench.run()
    (bench.project / file).write_text("fast")
    if is_committed:
        bench.commit()
    bench.run()
    assert bench.measured == ["a", "b", "c"] * 2


def test_a_row_of_new_code_joins_no_table_of_the_old_code(bench):
    bench.run()
    before = bench.readme()
    (bench.project / "node.py").unlink()
    bench.run("--rows", "a")
    assert bench.readme() == before


def test_a_commit_of_the_written_pages_and_a_log_of_the_run_cost_no_row(bench):
    bench.run()
    bench.commit()
    (bench.project / "nohup.out").write_text("bench: a ...")
    bench.run()
    assert bench.measured == ["a", "b", "c"]


def test_a_change_of_the_code_during_a_row_ends_the_run_and_its_undoing_keeps_the_earlier_rows(bench, monkeypatch):
    def change_during_b(name, plan):
        if name == "b":
            (bench.project / "node.py").write_text("fast")
        return bench.measure(name, plan)

    monkeypatch.setattr(row_process, "measure", change_during_b)
    with pytest.raises(SystemExit, match="the code has changed, so b is not kept"):
        bench.run()
    assert bench.readme() == PAGE
    monkeypatch.setattr(row_process, "measure", bench.measure)
    (bench.project / "node.py").write_text("slow")
    bench.run()
    assert bench.measured == ["a", "b", "b", "c"]


def test_a_trial_writes_nothing_and_accepts_a_busy_machine(bench, monkeypatch):
    monkeypatch.setattr(machine, "require_quiet", lambda **_: pytest.fail("a trial has asked for a quiet machine"))
    bench.run("--trial")
    assert bench.measured == ["a", "b", "c"]
    assert [path.read_text() for path in bench.project.rglob("*.md")] == [PAGE] * 4
    assert not (bench.project / SAVED_FILE).exists()


def test_a_kafka_that_was_not_warm_is_marked_and_fails_the_run(bench):
    bench.jit_share = 0.11
    with pytest.raises(SystemExit, match="--rows a,b,c --warm-up"):
        bench.run()
    assert "| a | run 1 | 1 /s, while its JVM was still compiling |" in bench.readme()


def test_a_row_without_the_compilers_time_also_says_that_kafka_was_not_warm():
    tables = tables_of(Figure(measure="CPU", kraft="5 µs", kafka="6 µs", jit_share=0.3, leaves_compiler_out=True))
    assert tables["readme"].endswith("| CPU | 5 µs | 6 µs, while its JVM was still compiling |")
    assert tables["details"].endswith("| 30%, left out |")


def test_each_figure_goes_only_to_its_own_table():
    tables = tables_of(
        Figure(table="failover", measure="a queue", kraft="0.4 s", kafka="12 s"),
        Figure(table="request-sizes", measure="64", kraft="90 µs"),
    )
    last_lines = {name: text.splitlines()[-1] for name, text in tables.items()}
    assert last_lines == {"failover": "| a queue | 0.4 s | 12 s |", "request-sizes": "| 64 | 90 µs |"}


def test_the_promises_of_a_load_of_writes_share_one_line_of_the_readme():
    def rates(promise, kraft, kafka, ratio, jit_share=0.0):
        spread = f"**{ratio}** (0.1 to 9)"
        return Figure(measure="Java", promise=promise, kraft=kraft, kafka=kafka, ratio=spread, jit_share=jit_share)

    tables = tables_of(
        rates("both fsync", "30 MB/s", "10 MB/s", 3),
        rates("neither fsyncs", "1,200 MB/s", "1,500 MB/s", 0.8, jit_share=0.2),
        Figure(measure="a consumer", kraft="6 MB/s", kafka="7 MB/s"),
    )
    assert tables["readme"].split("\n\n")[1:] == [
        (
            "| writes of one producer, Kraft vs Kafka 4.4.0 | both fsync | neither fsyncs |\n"
            "| --- | --- | --- |\n"
            "| Java | **3**: 30 vs 10 MB/s | **0.8**: 1,200 vs 1,500 MB/s, while its JVM was still compiling |"
        ),
        "| measure | Kraft | Kafka 4.4.0 |\n| --- | --- | --- |\n| a consumer | 6 MB/s | 7 MB/s |",
    ]
    assert "| Java; both fsync | 30 MB/s | 10 MB/s | **3** (0.1 to 9) |" in tables["details"]


def test_a_page_without_its_place_keeps_all_pages_unchanged(bench):
    (bench.project / "docs/operate/tuning.md").write_text("rewritten")
    with pytest.raises(SystemExit, match=r"tuning\.md must have one place"):
        bench.run()
    assert bench.readme() == PAGE


def test_the_projects_pages_have_their_places():
    pages.require_places(PROJECT)


def stat(*, user=0, idle=0, iowait=0, steal=0, guest=0):
    """The start of `/proc/stat` on a machine with four cores."""
    total = f"cpu  {500 + user} 7 90 {9000 + idle} {30 + iowait} 0 4 {steal} {guest} 0"
    return "\n".join([total, *(f"cpu{core} 1 2 3 4 5 6 7 8 0 0" for core in range(4)), "intr 12 0"])


@pytest.mark.parametrize(
    ("ticks", "cores"),
    [
        ({"idle": 400}, 0),
        ({"user": 100, "idle": 300}, 1),
        ({"iowait": 50, "idle": 350}, 0.5),
        ({"steal": 200, "idle": 200}, 2),
        ({"user": 100, "guest": 100, "idle": 300}, 1),
    ],
)
def test_busy_cores_count_all_but_idle_time_once(ticks, cores):
    assert machine.busy_cores(stat(), stat(**ticks)) == pytest.approx(cores)


def test_a_busy_machine_is_refused_with_its_load(monkeypatch):
    monkeypatch.setattr(machine, "SAMPLE_S", 0)
    monkeypatch.setattr(machine, "_read_stat", iter([stat(), stat(user=30, idle=370)]).__next__)
    with pytest.raises(SystemExit, match=r"other programs use 0\.3 cores"):
        machine.require_quiet(wait_s=0)


def test_a_machine_that_becomes_quiet_in_time_is_accepted(monkeypatch):
    readings = [stat(), stat(user=400), stat(), stat(user=10, idle=390)]
    monkeypatch.setattr(machine, "SAMPLE_S", 0)
    monkeypatch.setattr(machine, "_read_stat", lambda: readings.pop(0))
    machine.require_quiet(wait_s=600)
    assert readings == []
