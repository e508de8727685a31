"""What an operator does with the chart. `python -m tests.kubernetes.stories NAME FOLDER` runs one as process 1."""

import json
import os
import sys
import time
import traceback
from pathlib import Path

from cli.security.authority import Authority
from tests.kubernetes.control_plane import CHART, NAMESPACE, PATIENCE_S, ControlPlane
from tests.kubernetes.kubelet import Kubelet
from tests.kubernetes.writers import PARTITIONS, SERVICE, TOPIC, Writers

PASSWORD = 'a "pass\\word" of $(admin)'
EVERYTHING = "tls.secret=tls,tls.adminSecret=admin,store.url=s3://logs/a,store.secret=s3,settingsSecret=more"
PATIENT_VALUES = {
    "image": "kraft:8",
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

    def install(self, values: str) -> str:
        note(f"install {values}")
        command = ("helm", "install", "kraft", CHART, "--values=-", f"--set={values}")
        notes = self.plane.run(*command, stdin=json.dumps(PATIENT_VALUES))
        self.wait_for_pods()
        self.kraft("topic", "create", TOPIC, "-p", str(PARTITIONS))
        return notes

    def upgrade(self, values: str, *, succeeds: bool = True) -> str:
        note(f"upgrade {values}")
        command = ("helm", "upgrade", "kraft", CHART, "--reuse-values", f"--set={values}")
        printed = self.plane.run(*command, succeeds=succeeds)
        self.wait_for_pods()
        return printed

    def wait(self, condition, what: str) -> None:
        deadline_s = time.monotonic() + PATIENCE_S
        while not condition():
            assert [] == self.kubelet.failures, "\n".join(self.kubelet.failures)
            assert self.writers is None or [] == self.writers.failed, self.writers.failed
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

    def kraft(self, *arguments: str) -> None:
        done = self.kubelet.running("kraft-0").execute("kraft", *arguments)
        assert 0 == done.returncode, done

    def get(self, resource: str):
        status, text = self.kubelet.running("kraft-0").ask(f"/v3/clusters/-/{resource}", headers=self.writers.headers)
        assert 200 == status, text
        return json.loads(text)

    def wait_for_nodes(self, count: int) -> None:
        """Until the cluster has just these nodes, each with replicas, three voters, and nothing left to do."""

        def is_settled() -> bool:
            rows = self.get("partitions")["data"]
            holders = {broker_id for row in rows for broker_id in row["replica_ids"]}
            is_whole = all(len(row["replica_ids"]) == len(row["in_sync_replica_ids"]) == 3 for row in rows)
            return is_whole and set(range(count)) == holders and 3 == len(self.get("quorum")["voters"])

        self.wait(is_settled, f"{count} nodes share the replicas")
        assert list(range(count)) == [broker["broker_id"] for broker in self.get("brokers")["data"]]
        self.wait(lambda: self.get("health")["healthy"], "all is well")

    def finish(self) -> None:
        self.writers.check_records()
        assert [] == self.kubelet.failures, self.kubelet.failures
        note(f"all {len(self.writers.acknowledged)} records are there")

    def drain_log(self) -> str:
        return [pod for pod in self.kubelet.pods.values() if pod.name.startswith("kraft-drain")][-1].log.read_text()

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


def dry_run(plane: ControlPlane) -> None:
    """The API server accepts every object, hooks too, and has no warning about the privileges of a pod."""
    for values in ("replicas=1", f"replicas=5,storage.className=fast,pod.nodeSelector.disk=ssd,{EVERYTHING}"):
        objects = plane.run("helm", "template", "kraft", CHART, f"--set=image=kraft:8,{values}")
        checks = ("--dry-run=server", "--validate=strict", "--warnings-as-errors")
        assert 7 == len(plane.run("kubectl", "create", *checks, "--filename=-", stdin=objects).splitlines())
    notes = plane.run("helm", "install", "kraft", CHART, "--set=image=kraft:8", "--dry-run=server")
    assert "Anyone who reaches the Service or a pod may do everything" in notes


def upgrade_and_losses(plane: ControlPlane) -> None:
    release = Release(plane)
    release.install("replicas=3")
    release.writers = Writers(release.kubelet)
    cluster_id, first_pods = release.get("health")["cluster_id"], release.uids()
    release.upgrade(r"settings.num\.partitions=4")
    assert set(first_pods.values()).isdisjoint(release.uids().values())
    assert cluster_id == release.get("health")["cluster_id"]
    for name, with_volume in (("kraft-1", False), ("kraft-0", True)):
        release.delete(name, with_volume=with_volume)
        release.wait_for_pods()
    release.wait_for_nodes(3)
    release.kraft("status")
    release.writers.stop()
    release.finish()


def three_five_three_five(plane: ControlPlane) -> None:
    release = Release(plane)
    kubelet = release.kubelet
    release.install("replicas=3")
    release.writers, pods = Writers(kubelet), release.uids()

    release.upgrade("replicas=1", succeeds=False)
    assert "No node was stopped" in release.drain_log()

    release.upgrade("replicas=5")
    release.wait_for_nodes(5)
    refuse_to_shrink_while_a_node_is_down(release)
    del pods["kraft-2"]
    kubelet.held.add("kraft-4")  # a node that is down during its drain keeps its records
    release.delete("kraft-4")
    release.upgrade("replicas=3")
    release.wait_for_nodes(3)
    kubelet.held.clear()
    release.upgrade("replicas=5")
    release.wait_for_nodes(5)
    set_aside = kubelet.running("kraft-4").claims["data"].glob(f"logs/set-aside/**/{TOPIC}-*/*.log")
    assert any(b"kafka-" in segment.read_bytes() for segment in set_aside)
    assert pods.items() <= release.uids().items(), "neither scaling nor a failed upgrade restarts a pod that stays"
    release.writers.stop()
    release.finish()


def refuse_to_shrink_while_a_node_is_down(release: Release) -> None:
    """Two running nodes can't take three replicas. The four running pods go on, and stay in the Service."""
    kubelet = release.kubelet
    kubelet.held.add("kraft-2")
    release.delete("kraft-2")
    pods = release.uids()
    release.plane.run("helm", "upgrade", "kraft", CHART, "--reuse-values", "--set=replicas=3", succeeds=False)
    assert "No node was stopped" in release.drain_log()
    assert pods == release.uids()
    assert [200] * 4 == [kubelet.running(f"kraft-{number}").ask("/caughtupz")[0] for number in (0, 1, 3, 4)]
    kubelet.held.clear()
    release.wait_for_pods()


def one_to_three_with_tls(plane: ControlPlane) -> None:
    release, authority = Release(plane), Authority.create("shop")
    kubelet = release.kubelet
    chain, key = authority.certify_node(0, ["node-1", "node-2", "node-3", SERVICE, f"*.kraft-nodes.{NAMESPACE}.svc"])
    files = {"tls.crt": chain.decode(), "tls.key": key.decode(), "ca.crt": authority.certificate.decode()}
    for name, texts in {"tls": files, "admin": {"password": f"{PASSWORD}\n"}}.items():
        plane.change("POST", "secrets", {"metadata": {"name": name}, "stringData": texts})
    assert "WARNING" not in release.install("replicas=1,tls.secret=tls,tls.adminSecret=admin")
    assert 401 == kubelet.running("kraft-0").ask("/v3/clusters/-/topics")[0]
    writers = release.writers = Writers(kubelet, authority=files["ca.crt"], password=PASSWORD)
    assert "can't turn TLS on or off" in release.upgrade("tls.secret=,tls.adminSecret=", succeeds=False)

    for replicas in (3, 4):
        release.upgrade(f"replicas={replicas}")
        release.wait_for_nodes(replicas)
    note("roll back to three nodes")
    plane.run("helm", "rollback", "kraft")
    release.wait_for_pods()
    release.wait_for_nodes(3)
    writers.stop()

    # The worst moment to lose the first volume: no other node runs that could show the pod its cluster.
    kubelet.held |= {"kraft-1", "kraft-2"}
    for name in ("kraft-1", "kraft-2", "kraft-0"):
        release.delete(name, with_volume=name == "kraft-0")
    release.wait(lambda: "voter 1 is not connected" in kubelet.running("kraft-0").ask("/caughtupz")[1], "it waits")
    assert 200 == kubelet.running("kraft-0").ask("/healthz")[0]
    kubelet.held.clear()
    release.wait_for_pods()
    release.wait_for_nodes(3)
    release.finish()

    texts = [json.dumps(plane.get(kind)) for kind in ("configmaps", "pods")]
    texts += [pod.log.read_text() for pod in kubelet.pods.values()]
    assert not any(secret in text for text in texts for secret in ("of $(admin)", "PRIVATE KEY"))


def note(step: str) -> None:
    print(time.strftime("%X"), step, flush=True)  # noqa: T201 - pytest shows it if the story fails


if __name__ == "__main__":
    code = 0
    try:
        globals()[sys.argv[1]](ControlPlane(Path(sys.argv[2])))
    except Exception:  # noqa: BLE001 - it is printed
        traceback.print_exc()
        code = 1
    sys.stdout.flush()
    os._exit(code)  # the threads of the clients do not end by themselves, and the kernel ends all other processes
