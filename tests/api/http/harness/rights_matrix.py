"""The permissions that each route declares, in the words of the OpenAPI document.

    python -m tests.api.http.harness.rights_matrix --rewrite      # record all again; then review the difference

test_rights.py checks that a route enforces its declaration, so only this recording notices a wrong declaration. Read a
changed line against docs/operate/access-control.md, and against the same operation in ../kafka/rights_matrix.txt.
"""

import sys
from pathlib import Path

from api.http.openapi.document import needs_text
from api.http.routes import routes

RECORDED = Path(__file__).with_suffix(".txt")


def declared_lines() -> list[str]:
    ordered = sorted(routes(), key=lambda route: (route.path, route.method))
    return [f"{route.method} {route.path}: {needs_text(route.needs) or 'Needs nothing.'}" for route in ordered]


if __name__ == "__main__":
    if sys.argv[1:] != ["--rewrite"]:
        sys.exit(__doc__)
    RECORDED.write_text("\n".join(declared_lines()) + "\n")
