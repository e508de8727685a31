"""A real Prometheus that scrapes nodes, and the dashboards whose queries it answers with their variables filled in."""

import asyncio
import json
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple, Self

import aiohttp

from cli.local.ports import free_ports

SCRAPE_S = 2
"""Also the time that a scrape may take, on a busy machine too."""
SPECIAL = re.compile(r"[\\$^*{}\[\]'+?.()|]")


class Prometheus:
    """One job with these targets; each may have labels of its own."""

    def __init__(
        self,
        folder: Path,
        targets: Mapping[str, Mapping[str, str]],
        *,
        rules: Iterable[Path] = (),
        job: Mapping[str, Any] | None = None,
    ) -> None:
        """`job`: further settings of the job."""
        self._folder = folder
        self._address = f"127.0.0.1:{free_ports(1)[0]}"
        static = [{"targets": [target], "labels": dict(labels)} for target, labels in targets.items()]
        config = {
            "global": {"scrape_interval": f"{int(1000 * SCRAPE_S)}ms", "evaluation_interval": "1s"},
            "rule_files": [str(path) for path in rules],
            "scrape_configs": [{"job_name": "orders-cluster", "static_configs": static, **(job or {})}],
        }
        (folder / "prometheus.yml").write_text(json.dumps(config))  # JSON is YAML too

    async def __aenter__(self) -> Self:
        """Ready to answer queries. Needs `prometheus` on the PATH, for example Debian's package."""
        self._process = await asyncio.create_subprocess_exec(
            "prometheus",
            f"--config.file={self._folder}/prometheus.yml",
            f"--storage.tsdb.path={self._folder}/prometheus",
            f"--web.listen-address={self._address}",
            "--log.level=error",
        )
        self._client = aiohttp.ClientSession()
        async with asyncio.timeout(60):
            while not await self._is_ready():
                assert self._process.returncode is None, "prometheus has ended: see its error above"
                await asyncio.sleep(0.05)  # sleeps: no event announces it
        return self

    async def _is_ready(self) -> bool:
        try:
            async with self._client.get(f"http://{self._address}/-/ready") as answer:
                return answer.status == 200
        except aiohttp.ClientConnectionError:
            return False

    async def __aexit__(self, *_: object) -> None:
        await self._client.close()
        if self._process.returncode is None:
            self._process.terminate()
        await self._process.wait()

    async def get(self, path: str, **parameters: str) -> Any:
        async with self._client.get(f"http://{self._address}/api/v1/{path}", params=parameters) as answer:
            body = await answer.json()
            assert body["status"] == "success", (body, parameters)
            return body["data"]

    async def query(self, expression: str) -> list[tuple[dict[str, str], float]]:
        """The labels and the value of each series now."""
        found = (await self.get("query", query=expression))["result"]
        return [(series["metric"], float(series["value"][1])) for series in found]


class Panel(NamedTuple):
    title: str
    query: str


class Dashboard:
    """A dashboard of Grafana as it opens: each variable has its first value, or all."""

    def __init__(self, definition: str) -> None:
        self._definition = json.loads(definition)
        self.variables = {"__rate_interval": f"{4 * SCRAPE_S:.0f}s", "__interval": "1s"}

    async def open(self, prometheus: Prometheus) -> None:
        """Fill in the variables in their order, since later ones depend on earlier ones."""
        for variable in self._definition["templating"]["list"]:
            if variable["type"] != "query":
                continue
            query = variable["query"]
            options = await self._options(prometheus, query["query"] if isinstance(query, dict) else query, variable)
            if variable.get("includeAll"):
                every = "|".join(SPECIAL.sub(r"\\\\\g<0>", option) for option in options)
                self.variables[variable["name"]] = variable.get("allValue") or f"({every})"
            else:
                self.variables[variable["name"]] = next(iter(options), "")

    async def _options(self, prometheus: Prometheus, query: str, variable: dict[str, Any]) -> list[str]:
        function, inner = re.fullmatch(r"(\w+)\((.*)\)", query).groups()
        if function == "label_values":
            series, _, label = inner.rpartition(",")
            found = await prometheus.query(self._filled(series))
            return sorted({labels[label.strip()] for labels, _ in found if label.strip() in labels})
        assert function == "query_result", query
        pattern = re.compile(self._filled(variable["regex"].strip("/")))
        texts = (
            "{" + ",".join(f'{name}="{value}"' for name, value in labels.items()) + "}"
            for labels, _ in await prometheus.query(self._filled(inner))
        )
        return sorted({match[1] for text in texts if (match := pattern.search(text))})

    def _filled(self, text: str) -> str:
        return re.sub(r"\$\{?(\w+)\}?", lambda match: self.variables.get(match[1], match[0]), text)

    def panels(self) -> list[Panel]:
        """Each query of each panel, also of those inside rows."""
        found, unread = [], [*self._definition.get("panels", ())]
        for row in self._definition.get("rows", ()):
            unread += row["panels"]
        while unread:
            panel = unread.pop(0)
            unread += panel.get("panels", ())
            found += [
                Panel(panel["title"], self._filled(target["expr"]))
                for target in panel.get("targets", ())
                if "expr" in target
            ]
        return found
