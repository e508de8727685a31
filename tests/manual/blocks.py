"""The code blocks of a page of the manual, and the marks that say how a test treats each block.

A mark is an HTML comment on its own line directly above a block, so readers do not see it. CONTRIBUTING.md lists the
marks for authors.
"""

import re
from dataclasses import dataclass
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[2]
CHEAT_SHEET = PROJECT / "docs/start/cheat-sheet.md"
"""Its examples are alternatives to each other, so it has a test of its own."""
RUNNABLE_LANGUAGES = ("sh", "python")

_BLOCK = re.compile(
    r"^(?P<indent> *)(?:<!-- (?P<mark>.*) -->\n *)?```(?P<language>\w*)\n(?P<text>(?s:.*?))^ *```$", re.MULTILINE
)
_MARK = re.compile(
    r"(?P<kind>needs|with|file): (?P<detail>.+)|(?P<word>fails|keeps running|output|output, numbers vary)"
)


@dataclass(frozen=True)
class Block:
    line: int
    language: str
    text: str
    mark: str
    """The kind of the block's mark, such as "needs" or "keeps running"; empty if the block has no mark."""
    detail: str
    """What follows the colon of the mark: the reason, the programs or the name of the file."""


def pages_that_run() -> list[Path]:
    """The pages whose commands and programs a newcomer types."""
    patterns = ("README.md", "docs/start/*.md", "docs/guides/*.md", "docs/operate/partition-moves.md")
    left_out = (PROJECT / "docs/guides/README.md", CHEAT_SHEET)
    return [page for pattern in patterns for page in sorted(PROJECT.glob(pattern)) if page not in left_out]


def blocks_of(page: Path) -> list[Block]:
    """Return the page's blocks in their order; raises ValueError for a mark that has no meaning."""
    source = page.read_text(encoding="utf-8")
    blocks = []
    for block in _BLOCK.finditer(source):
        line = source.count("\n", 0, block.start()) + 1
        mark = _MARK.fullmatch(block["mark"] or "")
        if block["mark"] and not mark:
            raise ValueError(f"{page.name}:{line}: unknown mark '{block['mark']}': CONTRIBUTING.md lists the marks")
        text = re.sub(rf"(?m)^{block['indent']}", "", block["text"])  # a block in a list is indented
        kind, detail = (mark["kind"] or mark["word"], mark["detail"] or "") if mark else ("", "")
        blocks.append(Block(line, block["language"], text, kind, detail))
    return blocks


def missing_lines(shown: Block, printed: str) -> list[str]:
    """Return the lines of an output block that a command has not printed.

    The width of white space and the order of lines do not count, because columns adapt to their contents and
    partitions are read in any order. Three dots stand for any text.
    """

    def pattern(line: str) -> str:
        pieces = [r"\s+".join(re.escape(word) for word in piece.split()) for piece in line.split("...")]
        exact = ".*".join(pieces)
        return (
            re.sub(r"\d+(?:(?:,|\\\.)\d+)*", r"\\d[\\d,.]*", exact) if shown.mark == "output, numbers vary" else exact
        )

    lines = [line for line in shown.text.splitlines() if line.strip()]
    return [line for line in lines if not re.search(rf"(?m)^\s*{pattern(line)}\s*$", printed)]
