"""A stall of the event loop is logged with the code that caused it."""

import asyncio
import inspect
import itertools
import json
import runpy
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest
from structlog.testing import capture_logs

from api.process import loop_stalls
from runtime.system.threads import NoThreadError

PROJECT = Path(__file__).resolve().parents[2]
# The watch needs the main thread and SIGALRM, which pytest's timeout uses too. So it runs in a process of its own.
PROGRAM = """
import asyncio, functools, hashlib, signal, sys, time
from api.process import loop_stalls
from broker import event_log

event_log.configure(node_id=1, level="info", log_format="json", stream=sys.stdout)
loop_stalls.CHECK_S = loop_stalls.SAMPLE_S = 0.01
loop_stalls.STALL_S, loop_stalls.QUIET_S = 0.02, 0

def block(seconds, password="hunter2"):
    time.sleep(seconds)

def in_c():
    '''A call in C that runs no signal handler, like a compiled module, and takes about 0.2 s.'''
    began_s = time.thread_time()
    hashlib.pbkdf2_hmac("sha256", b"hunter2", b"", 10_000)
    rounds = int(10_000 * 0.2 / (time.thread_time() - began_s))
    return functools.partial(hashlib.pbkdf2_hmac, "sha256", b"hunter2", b"", rounds)

async def slow_request(seconds):
    block(seconds)

async def watched(*steps):
    watch = loop_stalls.LoopStalls()
    task = asyncio.create_task(watch.run())
    await asyncio.sleep(0)
    for step in steps:
        step()
        for _ in range(5):
            await asyncio.sleep(0)
    task.cancel()
    await asyncio.wait([task])
    assert (signal.SIG_DFL, (0, 0)) == (signal.getsignal(signal.SIGALRM), signal.getitimer(signal.ITIMER_REAL))

def request(seconds):
    return lambda: asyncio.create_task(slow_request(seconds), name="a request")
"""


def events_of(statements):
    command = [sys.executable, "-c", PROGRAM + statements]
    output = subprocess.run(command, cwd=PROJECT, stdout=subprocess.PIPE, text=True, check=True, timeout=60).stdout
    assert "hunter2" not in output
    return [json.loads(line) for line in output.splitlines()]


@pytest.mark.ci
def test_a_stall_is_logged_with_its_task_and_stack():
    event = max(events_of("asyncio.run(watched(request(0.2)))"), key=lambda event: event["late_ms"])
    assert (event["event"], event["callback"]) == ("event loop stalled", "slow_request in the task 'a request'")
    assert [line.split()[-1] for line in event["stack"]] == ["block", "slow_request"]
    assert event["cpu_ms"] < 100 < event["late_ms"]


@pytest.mark.ci
def test_code_without_python_frames_is_named_by_its_callback():
    statements = "work = in_c(); asyncio.run(watched(lambda: asyncio.get_running_loop().call_soon(work)))"
    event = max(events_of(statements), key=lambda event: event["cpu_ms"])
    assert (event["callback"], event["stack"]) == ("pbkdf2_hmac", [])
    assert event["cpu_ms"] >= 50


@pytest.mark.ci
def test_a_loop_that_hangs_for_good_is_logged():
    statements = """
import os
def exit_after_line(line):
    os.write(1, line.encode())
    if "hangs" in line:
        os._exit(0)
event_log._Lines.write = staticmethod(exit_after_line)
loop_stalls.HANG_S = 0.3
asyncio.run(watched(request(600)))
"""
    event = events_of(statements)[-1]
    assert (event["event"], event["stack"][0].split()[-1]) == ("event loop hangs", "block")


@pytest.mark.ci
@pytest.mark.parametrize("stall", ["functools.partial(block, 0.5)", "in_c()"])
def test_the_alarms_of_a_long_stall_do_not_crowd_out_a_signal_to_stop(stall):
    """asyncio learns of signals through a socket, which holds a few hundred of them."""
    statements = f"""
loop_stalls.SAMPLE_S = 0.0002
stall = {stall}
def stall_and_stop():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, print, '{{"event": "stop"}}')
    stall()
    signal.raise_signal(signal.SIGTERM)
asyncio.run(watched(stall_and_stop))
"""
    assert "stop" in [event["event"] for event in events_of(statements)]


def test_repeated_stalls_get_a_line_only_if_they_are_much_longer_or_a_minute_later(monkeypatch):
    watch, now_s = loop_stalls.LoopStalls(), 1000.0
    monkeypatch.setattr(loop_stalls, "monotonic", lambda: now_s)
    with capture_logs() as events:
        for pause_s, late_s in [(0, 0.06), (0, 0.2), (1, 0.3), (1, 0.2), (1, 0.5), (1, 0.2), (61, 0.2)]:
            watch._due_s = now_s + pause_s
            now_s += pause_s + late_s
            watch._on_alarm(0, None)
            watch._on_late()
    assert [(event["late_ms"], event["left_out"]) for event in events] == [(200, 0), (500, 2), (200, 1)]


@pytest.mark.parametrize(("first_s", "second_s", "longest"), [(0.3, 0.2, "first_step"), (0.2, 0.3, "second_step")])
def test_a_stall_names_its_longest_step_wherever_an_alarm_interrupts_the_handler(
    monkeypatch, first_s, second_s, longest
):
    clock = Mock()
    monkeypatch.setattr(loop_stalls, "monotonic", clock)

    def first_step(watch, number):
        """Let a second alarm ring at the point with this number. Return False if the handler has no such point."""
        points = itertools.count()

        def ring(frame, event, _):
            if event in ("call", "c_return") and next(points) == number:
                watch._on_alarm(0, frame)

        clock.return_value = first_s
        frame = inspect.currentframe()
        sys.setprofile(ring)
        try:
            watch._on_alarm(0, frame)
        finally:
            sys.setprofile(None)
        return next(points) > number

    def second_step(watch):
        clock.return_value = first_s + second_s
        watch._on_alarm(0, inspect.currentframe())

    for number in itertools.count():
        if not first_step(watch := loop_stalls.LoopStalls(), number):
            break
        second_step(watch)
        with capture_logs() as events:
            watch._on_late()
        assert [line.rpartition(".")[2] for line in events[0]["stack"]] == [longest], number
    assert number > 5


def test_a_hang_is_reported_once_if_alarms_interrupt_the_report(monkeypatch):
    watch = loop_stalls.LoopStalls()
    reports = []

    def start_slowly(report, _name):
        reports.append(report)
        if len(reports) < 5:
            watch._on_alarm(0, None)

    monkeypatch.setattr(loop_stalls, "monotonic", lambda: 1000.0)
    monkeypatch.setattr(loop_stalls, "start_thread", start_slowly)
    watch._on_alarm(0, None)
    assert len(reports) == 1


def test_the_report_of_a_hang_is_retried_if_it_got_no_thread(monkeypatch):
    watch = loop_stalls.LoopStalls()
    start_thread = Mock(side_effect=[NoThreadError("at the limit"), None])
    monkeypatch.setattr(loop_stalls, "monotonic", lambda: 1000.0)
    monkeypatch.setattr(loop_stalls, "start_thread", start_thread)
    for _ in range(3):
        watch._on_alarm(0, None)
    assert start_thread.call_count == 2


@pytest.mark.parametrize("members", [{}, {"_run": len}], ids=["removed", "written in C"])
def test_a_stall_keeps_its_stack_without_asyncios_private_method(monkeypatch, members):
    monkeypatch.setattr(asyncio, "Handle", type("Handle", (), members))
    module = runpy.run_path(str(PROJECT / "api/process/loop_stalls.py"))
    location = module["_location_of"](inspect.currentframe())
    assert location.callback == "unknown"
    assert "test_a_stall_keeps_its_stack" in location.stack[0]
    assert len(location.stack) > 1
