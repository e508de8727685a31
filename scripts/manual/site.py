"""Builds the manual as a site with Zensical; `scripts/site` runs it.

The pages link to files all over the repository, but the generator reads one folder. So this module follows the links
from the index, and copies what it finds to that folder. The index and those of the manual's parts are also the site's
navigation.
"""

import argparse
import contextlib
import os.path
import re
import shutil
import subprocess
import sys
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final, TypeAlias

import yaml

from scripts.manual import dialect, search_index

HERE: Final = Path(__file__).resolve().parent
PROJECT: Final = HERE.parent.parent
DOCS: Final = PROJECT / "docs"
INDEX: Final = DOCS / "README.md"
CHANGELOG: Final = PROJECT / "CHANGELOG.md"
ASSETS: Final = (HERE / "site.css", PROJECT / "api" / "http" / "console" / "assets" / "icon.svg")
CODE_OR_LINK: Final = re.compile(r"(`+).+?\1|\]\((?P<target>[^)#:\s]+)(?=[)#])", re.DOTALL)
"""A link to a file. The pattern matches code too, so that nothing in code is taken for a link."""
LISTED_SUFFIXES: Final = {".py": "python", "": "text"}
"""The files that become a page with their text, because a browser would only download them, and their languages."""

Navigation: TypeAlias = list[dict[str, "str | Navigation"]]


class SiteError(Exception):
    """The site can't be built, or would be wrong."""


def page_path_of(source: Path) -> Path:
    """Return where a file or folder of the repository goes among the site's pages."""
    relative = source.relative_to(DOCS) if source.is_relative_to(DOCS) else "project" / source.relative_to(PROJECT)
    if source.is_dir():
        return relative / "index.md"
    if source.name == "README.md":
        return relative.with_name("index.md")
    return relative.with_suffix(".md") if source.suffix in LISTED_SUFFIXES else relative


def _address_of(source: Path) -> str:
    return re.sub(r"(\bindex)?\.md$", "", str(page_path_of(source)))


def navigation(index: Path) -> Navigation:
    """Return the headings of an index, each with the pages that its list items begin with.

    An item that leads to the index of a part of the manual becomes a section of the top level, with that part's pages.
    """
    levels: list[Navigation] = [[{"Home" if index == INDEX else "Overview": str(page_path_of(index))}]]
    for line in index.read_text(encoding="utf-8").replace("`", "").splitlines():
        if heading := re.fullmatch(r"#(#+) (.+)", line):
            levels[len(heading[1]) :] = [[]]
            levels[-2].append({heading[2]: levels[-1]})
        elif item := re.match(r"(?:-|\d+\.) \[([^]]+)\]\(([^)#]+)\)", line):
            page = (index.parent / item[2]).resolve()
            if page.name == index.name and page.parent.parent == index.parent:
                levels[0].append({item[1]: navigation(page)})
            else:
                levels[-1].append({item[1]: str(page_path_of(page))})
    return [section for section in levels[0] if all(section.values())]


def _markdown_of(source: Path) -> str:
    if source.is_dir():
        titles = {page.name: _markdown_of(page).partition("\n")[0] for page in sorted(source.glob("*.md"))}
        items = [f"- [{title.removeprefix('# ')}]({source.name}/{name})\n" for name, title in titles.items()]
        return f"# {source.name.capitalize()}\n\n{''.join(items)}"
    text = source.read_text(encoding="utf-8")
    if source.suffix in LISTED_SUFFIXES:
        return f"# {source.relative_to(PROJECT)}\n\n````{LISTED_SUFFIXES[source.suffix]}\n{text}````\n"
    return text


def _gather(folder: Path) -> dict[Path, str]:
    """Copy the index and all that it leads to into the folder. Return the Markdown of each page by its source."""
    sources = [INDEX]
    pages = {}

    def follow(source: Path, link: re.Match[str]) -> str:
        if link["target"] is None:
            return link[0]
        target = (source.parent / link["target"]).resolve()
        if not (target.exists() and target.is_relative_to(PROJECT)):
            raise SiteError(f"{source} links to {link['target']}, which is not in the repository")
        if target not in sources:
            sources.append(target)
        return "](" + os.path.relpath(page_path_of(target), page_path_of(source).parent)

    for source in sources:  # `follow` makes the list longer
        copy = folder / page_path_of(source)
        copy.parent.mkdir(parents=True, exist_ok=True)
        if copy.suffix == ".md":
            pages[source] = CODE_OR_LINK.sub(partial(follow, source), _markdown_of(source))
            copy.write_text(dialect.converted(pages[source]), encoding="utf-8")
        else:
            shutil.copy(source, copy)
    for asset in ASSETS:
        shutil.copy(asset, folder)
    return pages


def build(folder: Path) -> Path:
    """Replace `folder` by a new build, and return the folder in it that a web server should serve."""
    shutil.rmtree(folder, ignore_errors=True)
    pages = _gather(folder / "pages")
    settings = folder / "zensical.yml"
    settings.write_text((HERE / settings.name).read_text(encoding="utf-8") + yaml.safe_dump({"nav": navigation(INDEX)}))
    if subprocess.call([sys.executable, "-m", "zensical", "build", "--strict", "--config-file", settings], cwd=folder):
        raise SiteError("the generator has found the problems above")
    site = folder / "html"
    problems = []
    for source, text in pages.items():
        built = site / _address_of(source) / "index.html"
        problems += [
            f"{source} has {difference}" for difference in dialect.differences(text, built.read_text(encoding="utf-8"))
        ]
    if problems:
        raise SiteError("\n".join(["check the blank lines and the indentation of these pages:", *problems]))
    listings = {f"{_address_of(source)}/" for source in pages if source.is_file() and source.suffix in LISTED_SUFFIXES}
    search_index.rank(site / "search.json", left_out=listings)
    search_index.add_fallback(site)
    return site


def server_of(site: Path, port: int) -> ThreadingHTTPServer:
    return ThreadingHTTPServer(("127.0.0.1", port), partial(SimpleHTTPRequestHandler, directory=str(site)))


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/site", description="Build the manual as a site.")
    parser.add_argument("--serve", nargs="?", const=0, type=int, metavar="PORT", help="then serve it on this machine")
    port = parser.parse_args().serve
    try:
        site = build(PROJECT / "build" / "site")
        print(f"The site is in {site}.")
        if port is not None:
            with server_of(site, port) as server, contextlib.suppress(KeyboardInterrupt):
                print(f"Read it at http://127.0.0.1:{server.server_port}/, and stop with Ctrl-C.", flush=True)
                server.serve_forever()
    except (SiteError, OSError, OverflowError) as error:  # the last one is for a port above 65535
        sys.exit(f"scripts/site: {error}")


if __name__ == "__main__":
    main()
