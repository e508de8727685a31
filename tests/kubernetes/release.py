"""A release of the chart on a control plane with pods, and the steps that the stories share."""

import json
import re
import shlex
import textwrap
import time
from pathlib import Path

from tests.kubernetes.control_plane import CHART, TIMEOUT_S, ControlPlane
from tests.kubernetes.kubelet import IMAGE, Kubelet
from tests.kubernetes.writers import PARTITIONS, SERVICE, TOPIC

PROJECT = CHART.parents[1]
EXEC = "kubectl exec -n shop kraft-0 --"
ALLOW_FROM = "allowFrom[0].podSelector.matchLabels.app=shop"
LONG_TIMEOUT_VALUES = {
    "image": IMAGE,
    "dnsCacheSeconds": 0,  # so /caughtupz alone paces an upgrade
    "settings": {"controller.quorum.election.timeout.ms": 2000, "broker.session.timeout.ms": 20000},
}


class Release:
    """The release `kraft` on a control plane with pods."""

    def __init__(self, plane: ControlPlane) -> None:
        self.plane = plane
        plane.start_controllers()
        self.kubelet = Kubelet(plane)
        self.writers = None

    def begin_install(self, values: str, *options: str, chart: Path = CHART, succeeds: bool = True) -> str:
        note(f"install {values}")
        values += f",{ALLOW_FROM}" if chart == CHART else ""
        command = ("helm", "install", "kraft", chart, "--values=-", f"--set={values}", *options)
        return self.plane.run(*command, stdin=json.dumps(LONG_TIMEOUT_VALUES), succeeds=succeeds)

    def install(self, values: str, *, chart: Path = CHART) -> str:
        notes = self.begin_install(values, chart=chart)
        self.wait_for_pods()
        self.kraft("topic", "create", TOPIC, "-p", str(PARTITIONS))
        return notes

    def upgrade(self, values: str, *options: str, succeeds: bool = True) -> str:
        note(f"upgrade {values}")
        command = ("helm", "upgrade", "kraft", CHART, "--reset-then-reuse-values", f"--set={values}", *options)
        printed = self.plane.run(*command, succeeds=succeeds)
        self.wait_for_pods()
        return printed

    def follow(self, heading: str, *, blocks: slice = slice(None), values: str = "") -> str:
        """Run the commands below a heading of the manual, up to the next heading; returns what they have printed.

        `values` are added to each upgrade.
        """
        note(f"follow {heading!r}")
        page = (PROJECT / "docs/operate/kubernetes.md").read_text()
        (section,) = re.findall(rf"^#+ {heading}\n(.*?)(?=^##+ |\Z)", page, re.MULTILINE | re.DOTALL)
        commands = re.findall(r"^ *```sh\n(.*?)^ *```", section, re.MULTILINE | re.DOTALL)[blocks]
        assert commands, section
        script = f'cd "{PROJECT}"\n' + "".join(map(textwrap.dedent, commands))
        if values:
            script = script.replace("helm upgrade", f"helm upgrade --set={shlex.quote(values)}")
        if EXEC in script:  # the stand-in for the kubelet has no server that `kubectl exec` could reach
            script = script.replace(EXEC, f"</dev/null {shlex.join(self.kubelet.running('kraft-0').exec_prefix)}")
        return self.plane.run("bash", "-eu", "-o", "pipefail", "-c", script)

    def wait(self, condition, what: str) -> None:
        deadline_s = time.monotonic() + TIMEOUT_S
        while not condition():
            assert self.kubelet.failures == [], "\n".join(self.kubelet.failures)
            assert self.writers is None or self.writers.failed == [], self.writers.failed
            assert time.monotonic() < deadline_s, f"still not: {what}"
            time.sleep(0.5)  # sleeps: between two questions to other processes

    def wait_for_pods(self) -> None:
        def is_rolled_out() -> bool:
            document = self.plane.get("statefulsets/kraft", "apis/apps/v1")
            status, wanted = document["status"], document["spec"]["replicas"]
            counts = {status.get(name) for name in ("replicas", "updatedReplicas", "readyReplicas")}
            is_seen = status.get("observedGeneration") == document["metadata"]["generation"]
            return is_seen and {wanted} == counts and wanted == len(self.kubelet.addresses.get(SERVICE, ()))

        self.wait(is_rolled_out, "all pods are new and ready")

    def kraft(self, *arguments: str) -> str:
        done = self.kubelet.running("kraft-0").execute("kraft", *arguments)
        assert done.returncode == 0, done
        return done.stdout

    def get(self, resource: str):
        headers = self.writers and self.writers.headers
        status, text = self.kubelet.running("kraft-0").ask(f"/v3/clusters/-/{resource}", headers=headers)
        assert status == 200, text
        return json.loads(text)

    def wait_for_nodes(self, count: int) -> None:
        """Until the cluster has just these nodes, each with replicas, three voters, and nothing left to do."""

        def is_settled() -> bool:
            rows = self.get("partitions")["data"]
            holders = {broker_id for row in rows for broker_id in row["replica_ids"]}
            is_whole = all(len(row["replica_ids"]) == len(row["in_sync_replica_ids"]) == 3 for row in rows)
            return is_whole and set(range(count)) == holders and len(self.get("quorum")["voters"]) == 3

        self.wait(is_settled, f"{count} nodes share the replicas")
        assert [broker["broker_id"] for broker in self.get("brokers")["data"]] == list(range(count))
        self.wait(lambda: self.get("health")["healthy"], "all is well")

    def finish(self) -> None:
        self.writers.check_records()
        assert self.kubelet.failures == [], self.kubelet.failures
        note(f"all {len(self.writers.acknowledged)} records are there")

    def job_log(self, job: str) -> str:
        return [pod for pod in self.kubelet.pods.values() if pod.name.startswith(job)][-1].log.read_text()

    def claim_uids(self) -> dict[str, str]:
        claims = self.plane.get("persistentvolumeclaims")["items"]
        return {claim["metadata"]["name"]: claim["metadata"]["uid"] for claim in claims}

    def uids(self) -> dict[str, str]:
        pods = self.plane.get("pods?labelSelector=app.kubernetes.io/component=node")["items"]
        return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in pods}

    def delete(self, name: str, *, with_volume: bool = False) -> None:
        """Delete a pod, and wait until the StatefulSet has replaced it."""
        note(f"delete {name}{' and its volume' * with_volume}")
        uid = self.uids()[name]
        if with_volume:
            self.plane.change("DELETE", f"persistentvolumeclaims/data-{name}")
        self.plane.change("DELETE", f"pods/{name}")
        self.wait(lambda: self.uids().get(name, uid) != uid, "the pod is replaced")


def note(step: str) -> None:
    print(time.strftime("%X"), step, flush=True)  # noqa: T201 - pytest shows it if the story fails
