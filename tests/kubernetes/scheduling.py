"""A story with the real scheduler of Kubernetes. Its machines and volumes exist only as objects, so no pod runs."""

from collections import Counter

from tests.kubernetes.control_plane import CHART, TIMEOUT_S, ControlPlane
from tests.kubernetes.release import ALLOW_FROM
from tests.waiting import wait_until

ZONE = "topology.kubernetes.io/zone"


def add_machine(plane: ControlPlane, zone: str) -> None:
    """Add a machine with its zone's name, and volumes that only pods in that zone can use."""
    room = {"cpu": "64", "memory": "256Gi", "pods": "100"}
    metadata = {"name": zone, "labels": {ZONE: zone, "kubernetes.io/hostname": zone}}
    plane.request("POST", "/api/v1/nodes", {"metadata": metadata, "status": {"capacity": room, "allocatable": room}})
    plane.request("PATCH", f"/api/v1/nodes/{zone}", {"spec": {"taints": None}})  # no kubelet reports it as ready
    in_zone = {"nodeSelectorTerms": [{"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}]}
    volume = {
        "capacity": {"storage": "20Gi"},
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": "zonal",
        "local": {"path": "/nowhere"},
        "nodeAffinity": {"required": in_zone},
    }
    for number in range(10):
        plane.request("POST", "/api/v1/persistentvolumes", {"metadata": {"name": f"{zone}-{number}"}, "spec": volume})


def zones_of(plane: ControlPlane, release: str) -> dict[str, str]:
    def placed():
        pods = plane.get(f"pods?labelSelector=app.kubernetes.io/instance={release}")["items"]
        zones = {pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in pods if "nodeName" in pod["spec"]}
        return zones if len(zones) == 3 else None

    wait_until(placed, f"the pods of {release} have machines", timeout_s=TIMEOUT_S)
    return placed()


def install(plane: ControlPlane, release: str, *values: str) -> dict[str, str]:
    all_values = ",".join(("image=kraft", "zones=true", "storage.className=zonal", ALLOW_FROM, *values))
    plane.run("helm", "install", release, CHART, f"--set={all_values}")
    return zones_of(plane, release)


def restart_in_crowded_zone(plane: ControlPlane, zones: dict[str, str]) -> dict:
    """Delete a pod of the zone with most pods, and return its successor when the scheduler has decided on it."""
    name = max(zones, key=lambda name: Counter(zones.values())[zones[name]])
    former_id = plane.change("DELETE", f"pods/{name}?gracePeriodSeconds=0")["metadata"]["uid"]

    def is_decided() -> bool:
        pod = plane.get(f"pods/{name}")
        return bool(pod and pod["metadata"]["uid"] != former_id and pod["status"].get("conditions"))

    wait_until(is_decided, f"the scheduler has seen {name}", timeout_s=TIMEOUT_S)
    return plane.get(f"pods/{name}")


def restarts_after_zones_have_changed(plane: ControlPlane) -> None:
    """Two releases begin in two zones. When the third appears, only the hard rule keeps a restarted pod Pending."""
    plane.start_controllers(with_scheduler=True)
    zonal = {"provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}
    plane.request("POST", "/apis/storage.k8s.io/v1/storageclasses", {"metadata": {"name": "zonal"}} | zonal)
    for zone in "ab":
        add_machine(plane, zone)
    preferring, requiring = install(plane, "preferring"), install(plane, "requiring", "requireZoneSpread=true")
    assert sorted(Counter(preferring.values()).values()) == [1, 2]

    add_machine(plane, "c")
    assert sorted(install(plane, "later").values()) == ["a", "b", "c"]
    restart_in_crowded_zone(plane, preferring)
    assert zones_of(plane, "preferring") == preferring
    (condition,) = restart_in_crowded_zone(plane, requiring)["status"]["conditions"]
    assert "topology spread" in condition["message"]
