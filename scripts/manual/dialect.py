"""Converts GitHub's Markdown, in which the manual is written, to the dialect that the site's generator reads.

The generator uses Python-Markdown, which silently makes other blocks of some lists. `differences` finds the cases that
the conversion has missed.
"""

import re
from collections import Counter
from typing import Final

from markdown_it import MarkdownIt

GITHUB: Final = MarkdownIt("commonmark").enable("table").disable("inline")
"""A parser that finds the blocks of a page as GitHub does."""
BLOCK_TAG: Final = re.compile(r"<(h[1-6]|li|ol|pre|table|tr|ul)[ >]")


def converted(text: str) -> str:
    """Return the page with the indentation, the blank lines and the escapes that Python-Markdown needs."""
    lines = text.split("\n")
    indents = Counter[int]()
    needs_gap = set()
    for token in GITHUB.parse(text):
        first, end = token.map or (0, 0)
        if token.type == "list_item_open":
            # The content of an item must be indented by four spaces, however wide the item's marker is.
            for number in range(first + 1, end):
                indents[number] += 4 - len(f"{token.info}{token.markup} ")
            needs_gap.add(first)
        elif token.type in {"fence", "table_open"}:
            needs_gap |= {first, end}
        elif token.type == "tr_open":
            lines[first] = re.sub(r"`[^`]*`", lambda code: code[0].replace(r"\|", "|"), lines[first])
    return "\n".join(
        ("\n" if number in needs_gap else "") + " " * indents[number] + line for number, line in enumerate(lines)
    )


def differences(text: str, html: str) -> list[str]:
    """Name each kind of block of which the built page `html` has more or fewer than GitHub makes of `text`."""
    wanted = Counter(BLOCK_TAG.findall(GITHUB.render(text)))
    found = Counter(BLOCK_TAG.findall(html.partition("<article")[2].partition("</article>")[0]))
    return [
        f"{found[tag]} <{tag}> on the site, but {wanted[tag]} on GitHub"
        for tag in sorted(wanted | found)
        if wanted[tag] != found[tag]
    ]
