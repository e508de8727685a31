"""The examples in the Python client's docstrings work, and each method that a guide calls has one.

An example is the indented part of a docstring. It can use `asyncio`, the public names of `kraft_log`, a client `kraft`,
the topic `orders` with two records, and the empty topic `mails`. The comment behind a `print` is what it prints.
An example in `kraft_log.tasks` also has that module's names, and the queue `mails` with the task `send_mail`.
"""

import ast
import asyncio
import inspect
import re
import textwrap

import pytest

import kraft_log
from kraft_log import AsyncClient, Client, tasks
from tests.manual.blocks import blocks_of, pages_that_run

TOPICS_AND_GROUPS = re.compile(r'"(orders|mails|clicks|billing|senders|warehouse)"')


def example_of(member):
    paragraphs = inspect.cleandoc(member.__doc__ or "").split("\n\n")
    return textwrap.dedent("\n\n".join(one for one in paragraphs if one.startswith("    ")))


PUBLIC = [getattr(module, name) for module in (kraft_log, tasks) for name in module.__all__]
CLASSES = [one for one in PUBLIC if inspect.isclass(one)]
METHODS = {
    method.__qualname__: method
    for one in CLASSES
    for name, method in inspect.getmembers(one, inspect.isfunction)
    if not name.startswith("_")
}
EXAMPLES = {one.__qualname__: example for one in (*PUBLIC, *METHODS.values()) if (example := example_of(one))}


def test_each_method_that_a_guide_calls_has_an_example():
    programs = [block.text for page in pages_that_run() for block in blocks_of(page) if "kraft_log" in block.text]
    called = set(re.findall(r"\b(?:kraft|records?|batch|job|mails|send_\w+)\.(\w+)\(", "\n".join(programs)))
    wanted = {name for name, method in METHODS.items() if method.__name__ in called and not name.startswith("Async")}
    assert "Client.send" in wanted
    assert wanted - EXAMPLES.keys() == set()


@pytest.mark.sampled(3)
@pytest.mark.parametrize("name", EXAMPLES)
async def test_example_prints_what_its_comments_say(name, kraft_cluster, kraft_topic, monkeypatch, capsys):
    monkeypatch.setenv("KRAFT_BOOTSTRAP_SERVER", kraft_cluster.http_servers)
    source = TOPICS_AND_GROUPS.sub(rf'"{kraft_topic}-\1"', EXAMPLES[name])  # other tests share the cluster
    code = compile(source, name, "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    names = {"asyncio": asyncio, **{one.__name__: one for one in PUBLIC}}
    names["mails"] = tasks.Queue(f"{kraft_topic}-mails")
    names["send_mail"] = names["mails"].task(name="send_mail")(lambda to: None)
    try:
        with Client() as kraft:
            kraft.create_topic(f"{kraft_topic}-mails", partitions=1)
            kraft.create_topic(f"{kraft_topic}-orders", partitions=1)
            kraft.send_many(f"{kraft_topic}-orders", [{"item": "tea", "cents": 250}, {"item": "cake", "cents": 400}])
            if code.co_flags & inspect.CO_COROUTINE:
                async with AsyncClient() as async_kraft:
                    await eval(code, {**names, "kraft": async_kraft})
            else:
                await asyncio.to_thread(exec, code, {**names, "kraft": kraft})
    finally:
        for topic in ("orders", "mails", "clicks"):
            kraft_cluster.delete_topic(f"{kraft_topic}-{topic}")
    assert capsys.readouterr().out.splitlines() == re.findall(r"print\(.*  # (.*)", source)
