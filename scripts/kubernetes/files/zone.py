"""Writes the zone of the pod's machine to a file, from which the node takes its `broker.rack`.

The zone is a label of the Kubernetes node, which a pod can get only from the API server. This is an init container,
so that Kraft's own container needs no token. The arguments are the folder with the token, and the file to write.
"""

import http.client
import json
import os
import ssl
import sys
from pathlib import Path

LABEL = "topology.kubernetes.io/zone"


def main() -> None:
    account = Path(sys.argv[1])
    target = Path(sys.argv[2])
    name = os.environ["NODE_NAME"]
    host = os.environ["KUBERNETES_SERVICE_HOST"]
    port = int(os.environ["KUBERNETES_SERVICE_PORT"])
    tls = ssl.create_default_context(cafile=account / "ca.crt")
    # Python 3.13 demands extensions that the authorities of older clusters lack. Chain and name are still checked.
    tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
    connection = http.client.HTTPSConnection(host, port, timeout=30, context=tls)
    token = (account / "token").read_text(encoding="utf-8").strip()
    try:
        connection.request("GET", f"/api/v1/nodes/{name}", headers={"Authorization": f"Bearer {token}"})
        answer = connection.getresponse()
        text = answer.read().decode()
    except (OSError, http.client.HTTPException) as error:
        sys.exit(f"The API server at {host}:{port} does not respond ({error}): allow the pods to reach it.")
    if answer.status != http.HTTPStatus.OK:
        sys.exit(f"The API server does not show the node {name}, with status {answer.status}: {text}")
    if not (zone := json.loads(text)["metadata"].get("labels", {}).get(LABEL)):
        sys.exit(f"The node {name} has no label {LABEL}: add that label, or set the chart's value zones to false.")
    target.write_text(zone, encoding="utf-8")


if __name__ == "__main__":
    main()
