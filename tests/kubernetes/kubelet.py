"""A stand-in for the scheduler, the kubelet and the DNS of Kubernetes, which needs no container engine.

It runs the pods that the real controllers make: each with its own network, host name and mounts, a new address at
every start, and the user, variables, volumes, probes and preStop hook of its specification. The image is this
checkout. It does not enforce resources, and does not mount `emptyDir`, because /tmp may hold the checkout. A container
that ends or fails its liveness probe is not restarted but noted in `failures`, since no story expects that. A pod that
names no user gets one as it would on OpenShift.
"""

import base64
import http.client
import itertools
import os
import re
import shlex
import shutil
import ssl
import subprocess
import sys
import threading
import time
import traceback
from pathlib import Path

from kraft_log.core.release import VERSION
from tests.kubernetes.control_plane import CHART, NAMESPACE, ControlPlane
from tests.node_bugs import inherited_variables

IMAGE_COMMAND = ["/etc/kafka/docker/run"]
IMAGE_VARIABLES = {"PATH": "/opt/kraft/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/home/appuser"}
SERVICE_VARIABLES = {"KUBERNETES_SERVICE_HOST": "127.0.0.1"}
"""Every container gets the address of the API server, even without `enableServiceLinks`. Here it leads nowhere."""
IMAGE_FOLDERS = ("etc", "mnt", "var/lib")
COVER_OPT = Path(__file__).parents[1] / "machines/cover_opt.sh"
IMAGE = "kraft:8"
REGISTRY = "registry.example.com/kraft"
"""The name of the image in the manual's commands."""
ASSIGNED_USER = {"runAsUser": 1_000_730_000, "runAsGroup": 0, "fsGroup": 1_000_730_000}
HOSTS_BYTES = 4096
POLL_S = 0.3


class Kubelet:
    def __init__(self, plane: ControlPlane) -> None:
        self.plane = plane
        self.pods: dict[str, Pod] = {}
        """By uid, every pod that was started."""
        self.held: set[str] = set()
        """The names of pods that stay pending, as if no machine had space for them."""
        self.images: dict[str, dict[str, str]] = {IMAGE: {}, **{f"{REGISTRY}:{tag}": {} for tag in (VERSION, "NEW")}}
        """The images that can be pulled, each with the variables that make it run its release of Kraft."""
        self.failures: list[str] = []
        self.addresses: dict[str, list[str]] = {}
        """What the DNS answers. A Service has the addresses of its endpoints, since there is no proxy."""
        self.image = plane.folder / "image"
        self._numbers = itertools.count(2)
        self._build_image()
        plane.run("mount", "-t", "tmpfs", "tmpfs", "/run")  # for the names of network namespaces
        for name in ("hosts", "nsswitch.conf"):
            plane.run("mount", "--bind", self.image / "etc" / name, f"/etc/{name}")
        self.in_background(self._watch)

    def _build_image(self) -> None:
        for folder in (*IMAGE_FOLDERS, "opt/kraft/bin"):
            (self.image / folder).mkdir(parents=True)
        shutil.copytree(CHART.parent / "container" / "docker", self.image / "etc/kafka/docker")
        shutil.copy("/etc/ld.so.cache", self.image / "etc")
        (self.image / "etc/nsswitch.conf").write_text("hosts: files\n")
        (self.image / "etc/hosts").write_text("127.0.0.1 localhost\n")
        for name in ("python", "kraft"):
            program = self.image / "opt/kraft/bin" / name
            program.write_text(f'#!/bin/sh\nexec "{Path(sys.executable).parent / name}" "$@"\n')
            program.chmod(0o755)

    def in_background(self, work) -> None:
        def guarded() -> None:
            try:
                work()
            except Exception:  # noqa: BLE001 - the story fails with it
                self.failures.append(traceback.format_exc())

        threading.Thread(target=guarded, daemon=True).start()

    def running(self, name: str) -> "Pod":
        """The latest pod of this name."""
        return [pod for pod in list(self.pods.values()) if pod.name == name][-1]

    def _watch(self) -> None:
        while True:
            listed = self.plane.get("pods")["items"]
            for document in listed:
                metadata = document["metadata"]
                if pod := self.pods.get(metadata["uid"]):
                    if "deletionTimestamp" in metadata:
                        pod.deleted.set()
                elif self._can_start(document) and (claims := self._claims(document)) is not None:
                    binding = {"metadata": {"name": metadata["name"]}, "target": {"kind": "Node", "name": "stand-in"}}
                    self.plane.change("POST", f"pods/{metadata['name']}/binding", binding)
                    pod = self.pods[metadata["uid"]] = Pod(self, document, claims, next(self._numbers))
                    self.in_background(pod.run)
            self._publish_names(listed)
            time.sleep(POLL_S)  # sleeps: between two lists of the API server

    def _can_start(self, document) -> bool:
        has_images = all(container["image"] in self.images for container in document["spec"]["containers"])
        return has_images and document["metadata"]["name"] not in self.held

    def _claims(self, document) -> dict[str, Path] | None:
        """The folder of each persistent volume, which lasts as long as its claim; None if a claim is missing."""
        folders = {}
        for volume in document["spec"]["volumes"]:
            if "persistentVolumeClaim" in volume:
                claim = self.plane.get(f"persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}")
                if claim is None or "deletionTimestamp" in claim["metadata"]:
                    return None
                folders[volume["name"]] = self.plane.folder / "volumes" / claim["metadata"]["uid"]
        return folders

    def _publish_names(self, listed) -> None:
        addresses = {"localhost": ["127.0.0.1"]}
        for service in self.plane.get("services")["items"]:
            name, wanted = service["metadata"]["name"], service["spec"]
            for document in listed:
                pod = self.pods.get(document["metadata"]["uid"])
                if pod is None or not wanted["selector"].items() <= document["metadata"]["labels"].items():
                    continue
                if wanted.get("publishNotReadyAddresses") or (pod.is_ready and not pod.deleted.is_set()):
                    addresses.setdefault(f"{name}.{NAMESPACE}.svc", []).append(pod.address)
                    if document["spec"].get("subdomain") == name:
                        addresses[f"{pod.name}.{name}.{NAMESPACE}.svc"] = [pod.address]
        if addresses != self.addresses:
            self.addresses = addresses
            text = "".join(f"{address} {name}\n" for name, some in addresses.items() for address in some)
            with (self.image / "etc/hosts").open("r+") as hosts:  # with one write, so that no reader finds it empty
                hosts.write(text.ljust(HOSTS_BYTES, "\n"))


class Pod:
    def __init__(self, kubelet: Kubelet, document, claims: dict[str, Path], number: int) -> None:
        self.name = document["metadata"]["name"]
        self.address = f"10.77.0.{number}"
        self.claims = claims
        self.deleted = threading.Event()
        self.is_ready = False
        self._has_started = False
        self._kubelet, self._plane = kubelet, kubelet.plane
        self._specification = document["spec"]
        (self._container,) = self._specification["containers"]
        self._network = f"pod{number}"
        self._folder = self._plane.folder / "pods" / f"{number:02}-{self.name}"
        self._folder.mkdir(parents=True)
        self.log = self._folder / "log"
        user = self._user = ASSIGNED_USER | self._specification["securityContext"]
        # The capability lets the user start an interpreter below /root.
        self._as_user = ["setpriv", f"--reuid={user['runAsUser']}", f"--regid={user['runAsGroup']}"]
        self._as_user += [
            f"--groups={user['fsGroup']}",
            "--inh-caps=+dac_read_search",
            "--ambient-caps=+dac_read_search",
        ]

    def run(self) -> None:
        self._start()
        self._report("Running")
        self._probe_until_end()
        if self._process.poll() is None:
            self._stop()
        elif self._specification["restartPolicy"] != "Never":
            self._kubelet.failures.append(f"{self.name} has ended: {self.log.read_text()[-3000:]}")
        self._plane.run("ip", "link", "delete", self._network)
        self.is_ready = self._has_started = False
        self._report("Failed" if self._process.returncode else "Succeeded")
        if self.deleted.is_set():
            self._plane.change("DELETE", f"pods/{self.name}?gracePeriodSeconds=0")

    @property
    def exec_prefix(self) -> list[str]:
        """The words that run a command in this pod, with its variables."""
        variables = (f"{name}={value}" for name, value in self._variables.items())
        inside = ("nsenter", f"--target={self._process.pid}", "--net", "--mount", "--uts", *self._as_user)
        return ["env", "-i", *variables, *inside]

    def execute(self, *command: str) -> subprocess.CompletedProcess[str]:
        """As `kubectl exec`, which gives the command no input and no terminal."""
        words = [*self.exec_prefix, *command]
        return subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)

    def _start(self) -> None:
        network = self._network
        for words in (
            f"netns add {network}",
            f"link add {network} up master pods type veth peer name eth0 netns {network}",
            f"-n {network} addr add {self.address}/24 dev eth0",
            f"-n {network} link set eth0 up",
            f"-n {network} link set lo up",
        ):
            self._plane.run("ip", *words.split())
        steps = [["hostname", self._specification.get("hostname", self.name)]]
        steps += [[str(COVER_OPT), str(self._kubelet.image / "opt")]]
        steps += [["mount", "--bind", str(self._kubelet.image / folder), f"/{folder}"] for folder in IMAGE_FOLDERS]
        volumes = {volume["name"]: volume for volume in self._specification["volumes"]}
        for mount in self._container["volumeMounts"]:
            if "emptyDir" not in (volume := volumes[mount["name"]]):
                steps += [["mkdir", "-p", mount["mountPath"]]]
                steps += [["mount", "--bind", str(self._filled(volume)), mount["mountPath"]]]
        self._variables = IMAGE_VARIABLES | self._kubelet.images[self._container["image"]] | self._own_variables()
        self._variables |= inherited_variables()
        words = [*self._container.get("command", IMAGE_COMMAND), *self._container.get("args", ())]
        steps += [["cd", "/"], ["exec", *self._as_user, *(expanded(word, self._variables) for word in words)]]
        script = " && ".join(map(shlex.join, steps))
        with self.log.open("w") as log:
            command = ["nsenter", f"--net=/run/netns/{network}", "unshare", "--mount", "--uts", "sh", "-c", script]
            self._process = subprocess.Popen(command, env=self._variables, stdout=log, stderr=log)

    def _filled(self, volume) -> Path:
        folder = self.claims.get(volume["name"], self._folder / volume["name"])
        folder.mkdir(parents=True, exist_ok=True)
        if "configMap" in volume:
            files = self._plane.get(f"configmaps/{volume['configMap']['name']}")["data"]
        elif "secret" in volume:
            files = self._secret(volume["secret"]["secretName"])
            files = {item["path"]: files[item["key"]] for item in volume["secret"].get("items", ())} or files
        else:
            os.chown(folder, 0, self._user["fsGroup"])
            folder.chmod(0o2775)
            return folder
        (folder / "..data").mkdir()
        for name, text in files.items():
            (folder / "..data" / name).write_text(text)
            (folder / name).symlink_to(f"..data/{name}")
        return folder

    def _secret(self, name: str) -> dict[str, str]:
        encoded = self._plane.get(f"secrets/{name}")["data"]
        return {key: base64.b64decode(value).decode() for key, value in encoded.items()}

    def _own_variables(self) -> dict[str, str]:
        variables = dict(SERVICE_VARIABLES)
        for source in self._container.get("envFrom", ()):
            variables |= self._secret(source["secretRef"]["name"])
        for variable in self._container["env"]:
            match variable.get("valueFrom"):
                case None:
                    value = expanded(variable["value"], variables)
                case {"configMapKeyRef": {"name": name, "key": key}}:
                    value = self._plane.get(f"configmaps/{name}")["data"][key]
                case {"fieldRef": {"fieldPath": "metadata.name"}}:
                    value = self.name
                case unknown:
                    raise NotImplementedError(unknown)
            variables[variable["name"]] = value
        return variables

    def _probe_until_end(self) -> None:
        """The startup probe runs until it succeeds, and the other two from then on."""
        due_s = {"startupProbe": 0.0} if "startupProbe" in self._container else {}
        failures = dict.fromkeys(("startupProbe", "livenessProbe", "readinessProbe"), 0)
        while self._process.poll() is None and not self.deleted.wait(POLL_S):
            for kind in [kind for kind, at_s in due_s.items() if at_s <= time.monotonic()]:
                probe = self._container[kind]
                due_s[kind] = time.monotonic() + probe["periodSeconds"]
                has_passed = self.ask(probe["httpGet"]["path"], timeout_s=probe["timeoutSeconds"])[0] == 200
                failures[kind] = 0 if has_passed else failures[kind] + 1
                has_failed = failures[kind] >= probe["failureThreshold"]
                assert kind == "readinessProbe" or not has_failed, f"{self.name} has failed its {kind}"
                if kind == "startupProbe" and has_passed:
                    due_s = {"livenessProbe": 0.0, "readinessProbe": 0.0}
                    self._has_started = True
                    self._report("Running")
                elif kind == "readinessProbe" and (has_failed if self.is_ready else has_passed):
                    self.is_ready = has_passed
                    self._report("Running")

    def ask(self, path: str, *, timeout_s: float = 30, headers=None) -> tuple[int, str]:
        """Send a GET as a probe does, without checking the certificate; the status is 0 if there is no answer."""
        target = self._container["livenessProbe"]["httpGet"]
        connection = http.client.HTTPConnection(self.address, target["port"], timeout=timeout_s)
        if target["scheme"] == "HTTPS":
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(self.address, target["port"], timeout=timeout_s, context=tls)
        try:
            connection.request("GET", path, headers=headers or {})
            response = connection.getresponse()
            return response.status, response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            return 0, str(error)
        finally:
            connection.close()

    def _stop(self) -> None:
        deadline_s = time.monotonic() + self._specification["terminationGracePeriodSeconds"]
        if hook := self._container.get("lifecycle", {}).get("preStop"):
            self.execute(*hook["exec"]["command"]).check_returncode()
        self._process.terminate()
        self._process.wait(deadline_s - time.monotonic())

    def _report(self, phase: str) -> None:
        conditions = [{"type": "Ready", "status": str(self.is_ready), "lastTransitionTime": _now()}]
        container = {"name": self._container["name"], "ready": self.is_ready, "started": self._has_started}
        status = {"phase": phase, "podIP": self.address, "conditions": conditions, "containerStatuses": [container]}
        self._plane.change("PATCH", f"pods/{self.name}/status", {"status": status})


def expanded(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda reference: variables.get(reference[1], reference[0]), text)


def _now() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
