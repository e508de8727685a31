"""What an operator does with the chart. `python -m tests.kubernetes.stories NAME FOLDER` runs one as process 1.

`second_day.py` and `scheduling.py` have more stories.
"""

import json
import os
import re
import shlex
import sys
import traceback
from pathlib import Path

from cli.security.authority import Authority
from tests.kubernetes import scheduling, second_day
from tests.kubernetes.control_plane import CHART, NAMESPACE, PORT, ControlPlane
from tests.kubernetes.release import ALLOW_FROM, Release, note
from tests.kubernetes.writers import SERVICE, TOPIC, Writers

PASSWORD = 'a "pass\\word" of $(admin)'
EVERYTHING = "tls.secret=tls,tls.adminSecret=admin,store.url=s3://logs/a,store.secret=s3,settingsSecret=more"
EXTRAS = (
    "backup.url=s3://backups/a,backup.keep=7,podLabels.team=1,podAnnotations.inject=false,extraVolumes[0].name=ca,"
    "extraVolumes[0].secret.secretName=ca,extraVolumeMounts[0].name=ca,extraVolumeMounts[0].mountPath=/mnt/ca"
)


def dry_run(plane: ControlPlane) -> None:
    """The API server accepts every object, hooks too, and has no warning about the privileges of a pod."""
    for values in (
        "replicas=1,backup.claim=backups,platformChoosesUid=true",
        f"replicas=5,storage.className=fast,pod.nodeSelector.disk=ssd,{EVERYTHING},{EXTRAS}",
    ):
        objects = plane.run("helm", "template", "kraft", CHART, f"--set=image=kraft:8,{ALLOW_FROM},{values}")
        checks = ("--dry-run=server", "--validate=strict", "--warnings-as-errors")
        assert len(plane.run("kubectl", "create", *checks, "--filename=-", stdin=objects).splitlines()) == 9
    notes = plane.run("helm", "install", "kraft", CHART, f"--set=image=kraft:8,{ALLOW_FROM}", "--dry-run=server")
    assert "the clients in allowFrom may do everything" in notes


def upgrade_and_losses(plane: ControlPlane) -> None:
    release = Release(plane)
    release.install("replicas=3")
    release.writers = Writers(release.kubelet)
    cluster_id, first_pods = release.get("health")["cluster_id"], release.uids()
    lower_the_retention(release)
    assert set(first_pods.values()).isdisjoint(release.uids().values())
    assert release.get("health")["cluster_id"] == cluster_id
    for name, with_volume in (("kraft-1", False), ("kraft-0", True)):
        release.delete(name, with_volume=with_volume)
        release.wait_for_pods()
    release.wait_for_nodes(3)
    release.kraft("status")
    release.writers.stop()
    release.finish()


def lower_the_retention(release: Release) -> None:
    """The files differ while the pods restart. That stops no restart, and the lower value acts at the last (S32)."""

    def retention_ms() -> str:
        return release.get(f"topics/{TOPIC}/configs/retention.ms")["value"]

    def is_reported() -> bool:
        return any("files differ in log.retention.ms" in notice for notice in release.get("health")["notices"])

    note("upgrade to a retention of one day")
    values = r"--set=settings.log\.retention\.hours=24"
    release.plane.run("helm", "upgrade", "kraft", CHART, "--reset-then-reuse-values", values)
    release.wait(is_reported, "kraft-0, which restarts last, reports the difference")
    assert retention_ms() == "604800000"
    release.wait_for_pods()
    assert (retention_ms(), is_reported()) == ("86400000", False)


def three_five_three_five(plane: ControlPlane) -> None:
    release = Release(plane)
    kubelet = release.kubelet
    release.install("replicas=3")
    release.writers, pods = Writers(kubelet), release.uids()

    release.upgrade("replicas=1", succeeds=False)
    assert "No node was stopped" in release.job_log("kraft-drain")

    release.follow("Scale")
    release.wait_for_pods()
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
    follow_the_notice_about_set_aside_records(release)
    assert pods.items() <= release.uids().items(), "neither scaling nor a failed upgrade restarts a pod that stays"
    release.writers.stop()
    release.finish()


def follow_the_notice_about_set_aside_records(release: Release) -> None:
    def notice() -> str:
        return "".join(text for text in release.get("health")["notices"] if "node 4 has set aside" in text)

    release.wait(notice, "the notice shows")
    commands = re.findall(r"`kubectl exec POD -- (.*?)`", notice())
    listed, deleted = (release.kubelet.running("kraft-4").execute(*shlex.split(one)) for one in commands)
    assert "set-aside" in listed.stdout, (listed, deleted)
    assert deleted.returncode == 0, (listed, deleted)
    release.wait(lambda: not notice(), "the notice ends")


def refuse_to_shrink_while_a_node_is_down(release: Release) -> None:
    """Two running nodes can't take three replicas. The four running pods go on, and stay in the Service."""
    kubelet = release.kubelet
    kubelet.held.add("kraft-2")
    release.delete("kraft-2")
    pods = release.uids()
    release.plane.run(
        "helm", "upgrade", "kraft", CHART, "--reset-then-reuse-values", "--set=replicas=3", succeeds=False
    )
    assert "No node was stopped" in release.job_log("kraft-drain")
    assert release.uids() == pods
    assert [kubelet.running(f"kraft-{number}").ask("/caughtupz")[0] for number in (0, 1, 3, 4)] == [200] * 4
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
    assert kubelet.running("kraft-0").ask("/v3/clusters/-/topics")[0] == 401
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
    assert kubelet.running("kraft-0").ask("/healthz")[0] == 200
    kubelet.held.clear()
    release.wait_for_pods()
    release.wait_for_nodes(3)
    release.finish()

    texts = [json.dumps(plane.get(kind)) for kind in ("configmaps", "pods")]
    texts += [pod.log.read_text() for pod in kubelet.pods.values()]
    assert not any(secret in text for text in texts for secret in ("of $(admin)", "PRIVATE KEY"))


def zones(plane: ControlPlane) -> None:
    """No pod runs. The commands of both containers run here, the first with the real token of the pods' account."""
    values = f"--set=image=kraft:8,zones=true,{ALLOW_FROM}"
    plane.run("helm", "install", "kraft", CHART, values)
    pod = plane.get("statefulsets/kraft", "apis/apps/v1")["spec"]["template"]["spec"]
    (first,), (node,), account = pod["initContainers"], pod["containers"], pod["serviceAccountName"]
    assert not pod["automountServiceAccountToken"]
    assert "zone-account" not in {mount["name"] for mount in node["volumeMounts"]}
    admitted = pod | {"volumes": [*pod["volumes"], {"name": "data", "emptyDir": {}}]}
    assert plane.change("POST", "pods?dryRun=All", {"metadata": {"name": "kraft-0"}, "spec": admitted})
    as_account = f"--as=system:serviceaccount:{NAMESPACE}:{account}"
    assert "Forbidden" in plane.run("kubectl", "get", "nodes", as_account, succeeds=False)

    (plane.folder / "token").write_text(plane.run("kubectl", "create", "token", account))
    server, file = ("KUBERNETES_SERVICE_HOST=127.0.0.1", f"KUBERNETES_SERVICE_PORT={PORT}"), plane.folder / "zone"
    for name, labels in (("bare", {}), ("zoned", {"topology.kubernetes.io/zone": "eu-1b"})):
        plane.request("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}})
        command = ("env", *server, f"NODE_NAME={name}", sys.executable, *first["command"][1:], plane.folder, file)
        assert (not labels) == ("has no label" in plane.run(*command, succeeds=bool(labels)))
    script = node["command"][-1].replace(first["args"][-1], str(file)).replace("/etc/kafka/docker/run", "env")
    assert "KAFKA_BROKER_RACK=eu-1b" in plane.run("sh", "-c", script).split()


if __name__ == "__main__":
    code = 0
    try:
        (globals() | vars(second_day) | vars(scheduling))[sys.argv[1]](ControlPlane(Path(sys.argv[2])))
    except Exception:  # noqa: BLE001 - it is printed
        traceback.print_exc()
        code = 1
    sys.stdout.flush()
    os._exit(code)  # the threads of the clients do not end by themselves, and the kernel ends all other processes
