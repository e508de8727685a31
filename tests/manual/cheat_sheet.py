"""Turns the cheat sheet into one page for each tool, in which a check follows each example."""

import re
import shlex

from tests.manual.blocks import CHEAT_SHEET, blocks_of

TOOLS = ("kraft", "curl", "kafka", "python")
ENDLESS_TASK = "Follow new records (tail a topic)"
JOB_CHECKS = {
    "Work on a topic's records as jobs": "grep tea printed",
    "Show the state of a queue": "grep orders printed",
    "Write a record after a delay": "curl $C/schedules | grep '\"pending_count\":1'",
}
CHECKS = {
    "Create a topic": "curl $C/topics/orders | grep '\"partitions_count\":1'",
    "List the topics": "grep orders printed",
    "Describe a topic's partitions": "grep -i leader printed",
    "Change a topic's retention or another setting": "curl $C/topics/orders/configs/retention.ms | grep 2592000000",
    "Show a topic's settings": "grep 2592000000 printed",
    "Write a record (produce, send a message)": "curl $C/topics/orders/partitions/0/records?offset=0 | grep '\"tea\"'",
    "Write JSON with a key": "curl $C/topics/orders/partitions/0/records?offset=1 | grep '\"alice\".*cake'",
    "Read all records (consume messages)": "grep tea printed && grep cake printed",
    "Read a partition from an offset": "grep cake printed && ! grep tea printed",
    ENDLESS_TASK: "grep mocha printed && ! grep cake printed",
    "Read in a group, and commit": (
        "grep -E 'tea|dGVh' printed && curl $C/consumer-groups/billing/lags | grep '\"current_offset\":[1-9]'"
    ),
    "List the groups": "grep billing printed",
    "Show a group's lag": "grep -i lag printed && grep orders printed",
    "Reset a group's offsets": "curl $C/consumer-groups/billing/lags | grep '\"current_offset\":0'",
    **JOB_CHECKS,
    "Check the cluster's health": (
        "if [ $TOOL = kafka ]; then ! grep . printed; else grep -iE 'well|health' printed; fi"
    ),
    "Add partitions": "curl $C/topics/orders | grep '\"partitions_count\":3'",
    "Delete a group with its offsets": "curl $C/consumer-groups > left && ! grep billing left",
    "Delete a topic with its records": "curl $C/topics > left && ! grep '\"orders\"' left",
}
"""For each heading, a command that succeeds if the example has worked. The file `printed` has the example's output."""
_WRITE_UNTIL_SEEN = "until grep -s mocha printed; do curl $C/topics/orders/webhook -d mocha; sleep 0.5; done"


def tasks() -> dict[str, dict[str, str]]:
    """Return each task's examples as shell commands, by heading and tool."""
    _, python_setup, *blocks = blocks_of(CHEAT_SHEET)
    headings = re.findall(r"(?m)^### (.+)", CHEAT_SHEET.read_text())
    found = {}
    for heading, shell, python in zip(headings, blocks[::2], blocks[1::2], strict=True):
        examples = {"python": f"python -c {shlex.quote(python_setup.text + python.text)}"}
        for command in re.findall(r"(?m)^\S.*\n(?: .*\n)*", shell.text):
            tool = re.split("[ -]", command)[0]
            assert tool in TOOLS, command
            examples[tool] = examples.get(tool, "") + command
        found[heading] = examples
    return found


def page_for(tool: str) -> str:
    """Return a page for `tests.manual.newcomer`, with the sheet's setup and all examples of this tool."""
    scripts = [f"TOOL={tool}\n{blocks_of(CHEAT_SHEET)[0].text}"]
    for heading, examples in tasks().items():
        if tool not in examples:
            continue
        example = examples[tool].strip()
        if heading == ENDLESS_TASK:
            run = f"{example} > printed &\n{_WRITE_UNTIL_SEEN}\nkill $!"
        else:
            run = f"{{\n{example}\n}} | tee printed"
        scripts.append(f"rm -f printed\n{run}\n{CHECKS[heading]}\n")
    return "".join(f"```sh\n{script}```\n" for script in scripts)
