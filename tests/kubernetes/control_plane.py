"""A real control plane of Kubernetes for one story: etcd, the API server and, if wanted, the controllers.

It must be made in new namespaces, where no other server can be reached and every process ends with the story. Its
programs get no variable of the caller but PATH, so they use no kubeconfig except the one that is written here.
"""

import http.client
import json
import os
import ssl
import subprocess
from pathlib import Path

from cli.security.authority import Authority
from tests.waiting import wait_until

CHART = Path(__file__).resolve().parents[2] / "scripts" / "kubernetes"
PROGRAMS = ("helm", "kubectl", "etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
NAMESPACE = "shop"
GATEWAY = "10.77.0.1"
PORT = 6443
TOKEN = "of-this-test"
CONTROLLERS = "statefulset,job,cronjob,garbagecollector,pvc-protection,serviceaccount,disruption"
TIMEOUT_S = 300


class ControlPlane:
    def __init__(self, folder: Path) -> None:
        assert os.getpid() == 1, "a story runs in namespaces of its own: see test_stories.py"
        self.folder = folder
        self._kubeconfig = folder / "kubeconfig"
        path = f"{os.environ['PATH']}:/usr/sbin:/sbin"
        self.environ = {"PATH": path, "HOME": str(folder), "KUBECONFIG": str(self._kubeconfig)}
        for words in ("link set lo up", "link add pods type bridge", f"addr add {GATEWAY}/24 dev pods"):
            self.run("ip", *words.split())
        self.run("ip", "link", "set", "pods", "up")
        self._write_credentials()
        self._start("etcd", f"--data-dir={folder}/etcd", "--heartbeat-interval=200", "--election-timeout=1000")
        self._start(
            "kube-apiserver",
            *("--etcd-servers=http://127.0.0.1:2379", "--bind-address=127.0.0.1", f"--secure-port={PORT}"),
            *(f"--advertise-address={GATEWAY}", "--service-cluster-ip-range=10.78.0.0/24"),
            *(f"--tls-cert-file={folder}/api.crt", f"--tls-private-key-file={folder}/api.key"),
            *(f"--service-account-key-file={folder}/api.crt", f"--service-account-signing-key-file={folder}/api.key"),
            *(
                "--authorization-mode=RBAC",
                "--service-account-issuer=tests",
                f"--token-auth-file={folder}/tokens",
                "--enable-priority-and-fairness=false",
            ),
        )
        wait_until(self._is_ready, "the API server is ready", timeout_s=TIMEOUT_S)
        # The API server itself then refuses a pod that may run as root, or that has any privilege.
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        self.request("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})

    def start_controllers(self, *, with_scheduler: bool = False) -> None:
        """Without the scheduler and the binder of volumes, the stand-in for the kubelet does their work."""
        options = (f"--kubeconfig={self._kubeconfig}", "--leader-elect=false", "--secure-port=0")
        binder = ",persistentvolume-binder" if with_scheduler else ""
        self._start("kube-controller-manager", *options, f"--controllers={CONTROLLERS}{binder}")
        if with_scheduler:
            self._start("kube-scheduler", *options)
        wait_until(lambda: self.get("serviceaccounts/default"), "the controllers run", timeout_s=TIMEOUT_S)

    def _write_credentials(self) -> None:
        authority = Authority.create("kubernetes")
        chain, key = authority.certify_node(0, ["127.0.0.1"])
        for name, content in {"ca.crt": authority.certificate, "api.crt": chain, "api.key": key}.items():
            (self.folder / name).write_bytes(content)
        (self.folder / "tokens").write_text(f"{TOKEN},tester,1,system:masters\n")
        self._tls = ssl.create_default_context(cadata=authority.certificate.decode())
        cluster = {"server": f"https://127.0.0.1:{PORT}", "certificate-authority": str(self.folder / "ca.crt")}
        kubeconfig = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
            "current-context": "test",
        }
        self._kubeconfig.write_text(json.dumps(kubeconfig))
        self._kubeconfig.chmod(0o600)

    def _start(self, *command: str) -> None:
        with (self.folder / f"{command[0]}.log").open("w") as log:
            subprocess.Popen(command, env=self.environ, cwd=self.folder, stdout=log, stderr=log)

    def _is_ready(self) -> bool:
        try:
            return self._exchange("GET", "/readyz", None)[0] == 200
        except OSError:
            return False

    def run(self, *command, stdin: str | None = None, succeeds: bool = True) -> str:
        """Run a program to its end, and return what it has printed; for one that must fail, its errors."""
        done = subprocess.run(command, env=self.environ, input=stdin, capture_output=True, text=True, check=False)
        assert (done.returncode == 0) == succeeds, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout if succeeds else done.stderr

    def get(self, path: str, group: str = "api/v1"):
        """Return an object or a list of the namespace; None if it does not exist."""
        return self.request("GET", f"/{group}/namespaces/{NAMESPACE}/{path}")

    def change(self, method: str, path: str, body=None):
        return self.request(method, f"/api/v1/namespaces/{NAMESPACE}/{path}", body)

    def request(self, method: str, path: str, body=None):
        status, answer = self._exchange(method, path, body)
        assert status < 300 or status == 404, (method, path, answer)
        return None if status == 404 else json.loads(answer)

    def _exchange(self, method: str, path: str, body) -> tuple[int, bytes]:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind}
        connection = http.client.HTTPSConnection("127.0.0.1", PORT, timeout=TIMEOUT_S, context=self._tls)
        try:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()
