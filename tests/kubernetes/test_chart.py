"""What Helm makes of the chart: settings that a node accepts, and a clear refusal of values that can't work."""

import json
import os
import shutil
import subprocess

import pytest
import yaml  # comes with openapi-spec-validator

from broker.configuration.config import load_config
from broker.configuration.config_file import read_config_file
from broker.configuration.from_kafka.container_settings import container_settings
from kraft_log.core.release import VERSION
from tests.kubernetes.control_plane import CHART
from tests.kubernetes.second_day import parent_chart

INSTANCE = "app.kubernetes.io/instance"

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(shutil.which("helm") is None, reason="there is no helm here: see .ci/install"),
]


@pytest.fixture
def helm(tmp_path):
    def run(*arguments, chart=CHART, **values):
        """Neither `lint` nor `template` asks a server, and the environment names no kubeconfig."""
        environ = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "KUBECONFIG": os.devnull}
        command = ["helm", *arguments, chart, "--namespace=shop", "--values=-"]
        text = json.dumps({"image": "kraft:8", "allowFrom": [{"podSelector": {}}]} | values)
        return subprocess.run(command, env=environ, input=text, capture_output=True, text=True, check=False)

    return run


def rendered(helm, **values):
    done = helm("template", "log", **values)
    assert done.returncode == 0, done.stderr
    return {document["kind"]: document for document in yaml.safe_load_all(done.stdout)}


def test_lint_finds_nothing_and_the_version_is_the_release(helm):
    done = helm("lint", "--strict")
    assert done.returncode == 0, done.stdout
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == VERSION


def test_a_listener_with_logins_does_not_come_with_an_open_http_port_unasked(helm):
    settings = {"listeners": "OUTSIDE://:9094", "listener.security.protocol.map": "OUTSIDE:SASL_PLAINTEXT"}
    refused = helm("template", "log", settings=settings)
    assert (refused.returncode, "http.anonymous: any" in refused.stderr) == (1, True)
    assert "ConfigMap" in rendered(helm, settings=settings | {"http.anonymous": "any"})


def test_an_installation_needs_logins_or_a_list_of_who_may_connect(helm):
    refused = helm("template", "log", allowFrom=[])
    assert (refused.returncode, "say who may connect" in refused.stderr) == (1, True)
    assert "NetworkPolicy" not in rendered(helm, allowFrom=[], tls={"secret": "tls", "adminSecret": "admin"})
    assert helm("template", "log", allowFrom=[{"podSelector": {"app": "shop"}}]).returncode == 1, "it would match all"
    clients = [{"podSelector": {"matchLabels": {"app": "shop"}}}]
    objects = rendered(helm, allowFrom=clients, settings={"listeners": "A://:9094, B://[::]:9095"})
    policy = objects["NetworkPolicy"]["spec"]
    own, others = policy["ingress"]
    assert others == {"from": clients, "ports": [{"port": port} for port in (9092, 8082, 9094, 9095)]}
    assert policy["podSelector"] == objects["StatefulSet"]["spec"]["selector"]
    hook_labels = objects["Job"]["spec"]["template"]["metadata"]["labels"]
    assert own["from"][0]["podSelector"]["matchLabels"].items() <= hook_labels.items()


def test_a_typo_creates_no_topic(helm):
    assert "auto.create.topics.enable=false\n" in rendered(helm)["ConfigMap"]["data"]["server.properties"]


def test_a_node_gets_the_store_the_settings_and_a_listener_for_outside(helm, tmp_path):
    settings = {
        "log.retention.bytes": 10_000_000_000,
        "auto.create.topics.enable": False,
        "broker.rack": "a\\b",
        "listeners": "OUTSIDE://:9094",
        "advertised.listeners": "OUTSIDE://kraft-{ordinal}.example.com:9094",
        "listener.security.protocol.map": "OUTSIDE:PLAINTEXT",
        "http.allowed.hosts": "log.example.com",
    }
    objects = rendered(helm, replicas=5, settings=settings, store={"url": "s3://logs/a?region=b", "secret": "keys"})
    data, file = objects["ConfigMap"]["data"], tmp_path / "server.properties"
    file.write_text(data["server.properties"])
    in_file = {setting.key: setting.value for setting in read_config_file(file)}
    environ = container_settings({"KAFKA_CONTROLLER_QUORUM_VOTERS": data["voters"]}, in_file, "log-4").environ
    config, warnings = load_config(file, environ, [])
    assert (warnings, config.node_id, set(config.voters)) == ([], 4, {0, 1, 2})
    assert config.advertised_peer == ("log-4.log-nodes.shop.svc", 9093)
    assert [at.host for at in config.advertised_kafka] == ["log-4.log-nodes.shop.svc", "kraft-4.example.com"]
    assert config.http_allowed_hosts == ("log.shop", "log-nodes.shop", "log.example.com")
    assert (config.topic_defaults["retention.bytes"], config.rack) == ("10000000000", "a\\b")
    assert (config.remote.url, config.auto_create_topics_enable) == ("s3://logs/a?region=b", False)
    (container,) = objects["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    assert container["envFrom"] == [{"secretRef": {"name": "keys"}}]


def test_settings_restart_the_pods_and_replicas_do_not(helm):
    variants = ({"replicas": 1}, {"replicas": 5}, {"settings": {"num.partitions": 2}})
    single, five, changed = (rendered(helm, **values)["StatefulSet"]["spec"]["template"] for values in variants)
    assert single == five != changed


def test_readiness_itself_waits_for_the_dns_because_evictions_wait_for_nothing_else(helm):
    (container,) = rendered(helm)["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    assert container["readinessProbe"]["initialDelaySeconds"] == 30


def test_a_hook_gets_the_fields_of_the_pods_except_those_that_could_keep_it_from_running(helm):
    machines = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": []}}}
    apart = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "host"}]}}
    for_all = {"tolerations": [{"key": "log"}], "affinity": machines}
    for_nodes = {"topologySpreadConstraints": [{"maxSkew": 1}], "initContainers": [{"name": "prepare"}]}
    pod = for_all | for_nodes | {"affinity": machines | apart}
    objects = rendered(helm, pod=pod)
    node, hook = (objects[kind]["spec"]["template"]["spec"] for kind in ("StatefulSet", "Job"))
    assert {name: node[name] for name in pod} == pod
    assert {name: hook[name] for name in pod if name in hook} == for_all


def pod_templates(objects):
    specifications = [objects[kind]["spec"] for kind in ("StatefulSet", "Job")]
    return [one["template"] for one in (*specifications, objects["CronJob"]["spec"]["jobTemplate"]["spec"])]


def test_all_pods_get_the_labels_the_annotations_and_the_user_of_the_platform(helm):
    annotations = {"sidecar.istio.io/inject": False, "prometheus.io/scrape": "false"}
    values = {"podLabels": {"cost": 4711000}, "podAnnotations": annotations, "platformChoosesUid": True}
    objects = rendered(helm, backup={"claim": "backups"}, **values)
    for pod in pod_templates(objects):
        assert pod["metadata"]["labels"]["cost"] == "4711000"
        assert dict.fromkeys(annotations, "false").items() <= pod["metadata"]["annotations"].items()
        assert pod["spec"]["securityContext"].keys() == {"runAsNonRoot", "fsGroupChangePolicy", "seccompProfile"}
    assert "cost" not in objects["StatefulSet"]["spec"]["selector"]["matchLabels"]


def test_nodes_and_backups_get_extra_volumes_but_hooks_do_not_wait_for_them(helm):
    volume, mount = {"name": "ca", "configMap": {"name": "ca"}}, {"name": "ca", "mountPath": "/mnt/ca"}
    objects = rendered(helm, backup={"url": "s3://backups/a"}, extraVolumes=[volume], extraVolumeMounts=[mount])
    pods = [pod["spec"] for pod in pod_templates(objects)]
    assert [volume in pod["volumes"] for pod in pods] == [True, False, True]
    assert [mount in pod["containers"][0]["volumeMounts"] for pod in pods] == [True, False, True]


def test_one_value_turns_on_the_nightly_backup_with_the_keys_of_the_store(helm):
    assert "CronJob" not in rendered(helm)
    objects = rendered(helm, store={"url": "s3://logs/a", "secret": "keys"}, backup={"url": "s3://backups/a"})
    (container,) = pod_templates(objects)[-1]["spec"]["containers"]
    assert container["args"] == ["backup", "$(BACKUP_URL)", "--keep", "30d"]
    assert {"name": "BACKUP_URL", "value": "s3://backups/a"} in container["env"]
    assert container["envFrom"] == [{"secretRef": {"name": "keys"}}]


def test_a_subchart_leaves_the_name_of_the_release_to_its_parent_and_has_a_name_of_its_own(helm, tmp_path):
    parent = parent_chart(tmp_path / "shop", CHART, "kraft", "audit")
    own = {"kind": "ConfigMap", "metadata": {"name": "app"}, "data": {"log": "NAME"}}
    (parent / "templates").mkdir()
    text = yaml.safe_dump(own).replace("NAME", '{{ include "kraft.name" .Subcharts.kraft }}')
    (parent / "templates/own.yaml").write_text(text)
    done = helm("template", "app", chart=parent, kraft={"enabled": True}, **{"global": {"team": "shop"}})
    assert done.returncode == 0, done.stderr
    found = {one["metadata"]["name"]: one for one in yaml.safe_load_all(done.stdout) if one["kind"] == "ConfigMap"}
    assert found.pop("app")["data"] == {"log": "app-kraft"}
    assert {one["metadata"]["labels"][INSTANCE] for one in found.values()} == found.keys() == {"app-kraft", "app-audit"}


def test_null_removes_a_key_from_any_map_of_the_values(helm):
    plain = {"backup": {"claim": "backups"}, "pod": {"nodeSelector": {"disk": "ssd"}}}
    nulls = {
        "settings": {"num.partitionz": None, "node.id": None, "http.allowed.hosts": None},
        "podLabels": {"team": None},
        "podAnnotations": {"inject": None},
        "pod": {"nodeSelector": {"disk": "ssd", "zone": None}, "securityContext": None},
        "resources": {"limits": {"cpu": None}},
    }
    assert rendered(helm, **plain | nulls) == rendered(helm, **plain)


def test_the_largest_numbers_arrive_whole(helm):
    settings = {"log.flush.interval.messages": str(2**63 - 1), "log.retention.bytes": 10**15 - 1}
    lines = rendered(helm, settings=settings)["ConfigMap"]["data"]["server.properties"].splitlines()
    assert {f"{key}={value}" for key, value in settings.items()} <= set(lines)


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"image": ""}, "build scripts/container/Dockerfile"),
        ({"replica": 5}, "replica"),
        ({"replicas": 0}, "replicas"),
        ({"replicas": 2}, "use 1, or 3 and more"),
        ({"tls": {"secret": "tls"}}, "needs a first user"),
        ({"store": {"url": "s3://key:hidden@logs"}}, "store.secret"),
        ({"settings": {"ssl.key.password": "hidden"}}, "as KAFKA_SSL_KEY_PASSWORD"),
        ({"settings": {"schema.registry.url": "https://me:hidden@registry"}}, "settingsSecret"),
        ({"settings": {"log.flush.interval.messages": 2**63 - 1}}, "put it in quotes"),
        ({"fullnameOverride": "Log"}, "becomes part of host names"),
        ({"podLabels": {"app.kubernetes.io/component": "log"}}, "finds its pods by that label"),
        ({"extraVolumes": [{"name": "data"}]}, "choose another name"),
        ({"backup": {"url": "/tmp/backup"}}, "url"),
        ({"backup": {"url": "s3://key:hidden@backups"}}, "backup.secret"),
        ({"backup": {"url": "s3://logs"}, "store": {"url": "s3://logs"}}, "a place of its own"),
        ({"backup": {"url": "s3://backups", "claim": "backups"}}, "only one of them"),
        ({"backup": {"claim": "backups", "keep": "6m"}}, "keep"),
        ({"settings": {"node.id": 1}}, "the chart sets node.id itself"),
        ({"settings": {"num": {"partitions": 1}}}, "settings"),
        ({"settings": {"broker.rack": "a\nnode.id=1"}}, "broker.rack"),
    ],
)
def test_values_that_cannot_work_are_refused_without_showing_a_secret(helm, values, message):
    done = helm("template", "log", **values)
    assert done.returncode == 1, done.stderr
    assert message in done.stderr, done.stderr
    assert "hidden" not in done.stderr, done.stderr
