"""Stories of a release after its installation. Where the manual has a recipe, they run the commands of its page."""

import json
import shutil
from pathlib import Path

from kraft_log.core.release import VERSION
from tests.kubernetes.control_plane import CHART, ControlPlane
from tests.kubernetes.kubelet import ASSIGNED_USER, IMAGE, REGISTRY
from tests.kubernetes.release import ALLOW_FROM, Release, note
from tests.kubernetes.writers import TOPIC, Writers

OLD_RELEASE = "old-release"
"""The folder of a story into which its test has put the sources of release 0.3.0."""
LAST_IMAGE = "kraft:0.3.0"


def wrong_image(plane: ControlPlane) -> None:
    """An upgrade repairs pods that do not start, at the installation and later, and keeps the volumes."""
    release = Release(plane)
    release.begin_install(r"image=kraft:typo,settings.num\.partitionz=3", "--wait", "--timeout=3s", succeeds=False)
    release.wait(lambda: len(release.uids()) == 3, "the pods wait for their image")
    claims = release.claim_uids()
    for _ in ("Helm removes the key", "Helm passes the null on"):
        release.follow("Fix pods that do not start")
        assert "partitionz" not in plane.get("configmaps/kraft")["data"]["server.properties"]
    release.wait_for_pods()
    release.kraft("topic", "create", TOPIC)

    note("the image is deleted from the registry, and all machines are replaced")
    release.kubelet.images["kraft:9"] = release.kubelet.images.pop(f"{REGISTRY}:{VERSION}")
    for name in release.uids():
        release.delete(name)
    release.upgrade("image=kraft:9", "--wait")
    assert TOPIC in release.kraft("topic", "list")
    assert release.claim_uids() == claims


def repair_only_where_it_is_safe(plane: ControlPlane) -> None:
    """The hook that stops all pods at once is left out if they may serve clients, or if their claims would go too."""
    release = Release(plane)
    release.begin_install("image=kraft:typo")
    release.wait(lambda: len(release.uids()) == 3, "the pods wait for their image")

    def would_replace(*states: str) -> bool:
        for number, state in enumerate(states):
            container = {"name": "kraft", "started": state != "waits", "ready": state == "ready"}
            plane.change("PATCH", f"pods/kraft-{number}/status", {"status": {"containerStatuses": [container]}})
        printed = plane.run("helm", "upgrade", "kraft", CHART, "--reset-then-reuse-values", "--dry-run=server")
        return "templates/repair.yaml" in printed

    assert not would_replace("waits", "runs", "runs")
    assert not would_replace("waits", "waits", "ready")
    assert would_replace("waits", "waits", "runs")
    policy = {"spec": {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"}}}
    plane.run("kubectl", "patch", "statefulset", "kraft", f"--patch={json.dumps(policy)}")
    assert not would_replace()

    stuck = release.uids()
    release.follow("Replace the pods by hand")
    release.wait(lambda: len(set(release.uids().values()) - set(stuck.values())) == 3, "the pods are replaced")


def upgrade_from_an_old_release(plane: ControlPlane) -> None:
    """The chart and the nodes of 0.17.0 are upgraded while clients write, with the values that Helm has kept."""
    release, sources = Release(plane), plane.folder / OLD_RELEASE
    release.kubelet.images[LAST_IMAGE] = {"PYTHONPATH": str(sources)}

    def versions() -> set[str]:
        return {row["version"] for row in release.get("brokers/-/versions")["data"]}

    release.install(f"image={LAST_IMAGE},{ALLOW_FROM}", chart=sources / "scripts/kubernetes")
    release.wait(lambda: {"0.17.0"} == versions(), "all nodes are of the old release")
    release.writers = Writers(release.kubelet)

    def identity():
        objects = plane.run("kubectl", "get", "statefulset,service,pdb,configmap,pvc", "--output=json")
        return (
            release.get("health")["cluster_id"],
            plane.get("pods/kraft-0")["spec"]["securityContext"],
            {
                (one["kind"], one["metadata"]["name"]): (one["metadata"]["uid"], one.get("spec", {}).get("selector"))
                for one in json.loads(objects)["items"]
            },
        )

    before = identity()
    release.wait(lambda: release.get("health")["healthy"], "all is well")
    release.follow("Upgrade", blocks=slice(2), values=ALLOW_FROM)
    release.wait_for_pods()
    release.wait(lambda: {VERSION} == versions(), "all nodes are of this release")
    assert identity() == before
    release.follow("Upgrade", blocks=slice(2, None))
    release.wait_for_nodes(3)
    pods = release.uids()
    release.upgrade("backup.url=s3://backups/kraft")
    assert plane.get("cronjobs/kraft-backup", "apis/batch/v1")["spec"]["schedule"] == "0 3 * * *"
    assert release.uids() == pods
    release.writers.stop()
    release.finish()


def subcharts(plane: ControlPlane) -> None:
    """New subcharts get names of their own, and one that 0.3.0 has installed keeps its name. No pod runs."""

    def helm(action: str, name: str, parent: Path, *values: str, succeeds: bool = True) -> str:
        return plane.run(
            "helm", action, name, parent, "--no-hooks", *(f"--set={one}" for one in values), succeeds=succeeds
        )

    def clusters() -> dict[str, str]:
        """The uid of each StatefulSet."""
        listed = plane.get("statefulsets", "apis/apps/v1")["items"]
        return {one["metadata"]["name"]: one["metadata"]["uid"] for one in listed}

    old = parent_chart(plane.folder / "old", plane.folder / OLD_RELEASE / "scripts/kubernetes", "kraft")
    helm("install", "app", old)
    before, settings = clusters(), plane.get("configmaps/app")["data"]["server.properties"]
    settings = settings.replace("auto.replica.moves", "auto.create.topics.enable=false\nauto.replica.moves")
    new = parent_chart(plane.folder / "new", CHART, "kraft")
    for _ in ("from 0.3.0", "from this release"):
        helm("upgrade", "app", new)
        assert (clusters(), plane.get("configmaps/app")["data"]["server.properties"]) == (before, settings)
    assert "set fullnameOverride=app" in helm("upgrade", "app", new, "kraft.fullnameOverride=log", succeeds=False)

    two = parent_chart(plane.folder / "two", CHART, "kraft", "audit")
    helm("upgrade", "app", two)
    helm("install", "web", two, "kraft.enabled=true")
    assert clusters().keys() == {"app", "app-audit", "web-kraft", "web-audit"}
    helm("upgrade", "web", two, "audit.enabled=false")
    assert clusters().keys() == {"app", "app-audit", "web-kraft"}
    assert before.items() <= clusters().items()


def parent_chart(folder: Path, chart: Path, *aliases: str) -> Path:
    shutil.copytree(chart, folder / "charts/kraft")
    needed = [{"name": "kraft", "version": "*", "alias": one, "condition": f"{one}.enabled"} for one in aliases]
    description = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": needed}
    (folder / "Chart.yaml").write_text(json.dumps(description))
    values = {"image": IMAGE, "allowFrom": [{"podSelector": {}}]} if chart == CHART else {"image": IMAGE}
    (folder / "values.yaml").write_text(json.dumps(dict.fromkeys(aliases, values)))
    return folder


def larger_volumes(plane: ControlPlane) -> None:
    """A new size is refused with nothing changed. The recipe then enlarges the claims, and restarts no pod."""
    release = Release(plane)
    growing = {"metadata": {"name": "growing"}, "provisioner": "example.com/disks", "allowVolumeExpansion": True}
    plane.request("POST", "/apis/storage.k8s.io/v1/storageclasses", growing)
    release.install("replicas=1,storage.className=growing,storage.size=1.5Gi")
    bound = {"phase": "Bound", "capacity": {"storage": "1.5Gi"}}
    plane.change("PATCH", "persistentvolumeclaims/data-kraft-0/status", {"status": bound})

    def state():
        secrets = plane.get("secrets")["items"]  # Helm's history
        return plane.get("configmaps/kraft"), secrets, set(release.kubelet.pods), release.uids()

    before, pods, claims = state(), release.uids(), release.claim_uids()
    refusal = release.upgrade(r"storage.size=50Gi,settings.num\.partitions=4", succeeds=False)
    assert "Enlarge the volumes" in refusal
    assert "Move to other volumes" in release.upgrade("storage.className=fast", succeeds=False)
    assert state() == before
    release.upgrade("storage.size=1.5Gi", "--dry-run=server")  # the API server spells it 1536Mi

    release.follow("Enlarge the volumes")
    release.wait_for_pods()
    assert (release.uids(), release.claim_uids()) == (pods, claims)
    release.upgrade("replicas=3")
    sizes = [
        claim["spec"]["resources"]["requests"]["storage"] for claim in plane.get("persistentvolumeclaims")["items"]
    ]
    assert sizes == ["50Gi"] * 3

    release.follow("Move to other volumes", blocks=slice(1))
    release.wait_for_pods()
    release.wait_for_nodes(3)
    release.delete("kraft-2", with_volume=True)
    release.wait_for_pods()
    release.wait_for_nodes(3)
    assert plane.get("persistentvolumeclaims/data-kraft-2")["spec"]["storageClassName"] == "fast"


def backup_uninstall_and_restore(plane: ControlPlane) -> None:
    """With a user that the platform chooses, the CronJob makes backups, from which a new installation is restored."""
    release = Release(plane)
    space = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    plane.change("POST", "persistentvolumeclaims", {"metadata": {"name": "backups"}, "spec": space})
    values = "replicas=1,platformChoosesUid=true,backup.claim=backups,backup.keep=1"
    release.install(f"{values},backup.schedule=* * * * *")
    writers = release.writers = Writers(release.kubelet)
    release.wait(lambda: len(writers.acknowledged) > 10, "there are records")
    writers.stop()
    assert (release.kubelet.running("kraft-0").claims["data"] / "logs").stat().st_uid == ASSIGNED_USER["runAsUser"]

    def cron_status():
        return plane.get("cronjobs/kraft-backup", "apis/batch/v1")["status"]

    release.wait(lambda: "lastSuccessfulTime" in cron_status(), "the schedule has made a backup")
    release.upgrade("backup.schedule=0 0 29 2 *")
    release.wait(lambda: not cron_status().get("active"), "no backup runs")
    release.follow("Back up now", blocks=slice(1))
    assert "Deleted 1 checkpoint" in release.job_log("backup-now")

    release.follow("Uninstall", blocks=slice(1))
    release.wait(lambda: not release.uids(), "the pods are gone")
    release.begin_install(values)
    release.wait_for_pods()
    assert TOPIC in release.kraft("topic", "list"), "the volumes outlast a release"
    release.follow("Uninstall")
    assert release.claim_uids().keys() == {"backups"}

    release.begin_install(values)
    release.wait_for_pods()
    release.follow("Restore a backup")
    assert "Backed up" in release.job_log("take-over")
    release.finish()


def leftover_volume(plane: ControlPlane) -> None:
    """A pod finds the volume of an earlier cluster. The notice says what to do on Kubernetes, and that helps."""
    release = Release(plane)
    release.install("replicas=4")
    release.follow("Uninstall", blocks=slice(1))
    plane.run("kubectl", "delete", "pvc", *(f"data-kraft-{number}" for number in range(3)))
    release.wait(lambda: not release.uids(), "the pods are gone")
    release.begin_install("replicas=3")
    release.wait_for_pods()
    plane.run("helm", "upgrade", "kraft", CHART, "--reset-then-reuse-values", "--set=replicas=4")

    def notices() -> str:
        status, text = release.kubelet.running("kraft-0").ask("/v3/clusters/-/health")
        return "\n".join(json.loads(text).get("notices", ())) if status else ""

    release.wait(lambda: "kubectl delete pvc/data-POD pod/POD" in notices(), "the notice shows")
    note(notices())
    assert "nodes 0 and 3" in notices()
    assert "--format" not in notices()
    release.delete("kraft-3", with_volume=True)
    release.wait_for_pods()
    release.wait(lambda: not notices(), "the notice ends")
