"""The folder of `kraft init`: one folder for each host, the cluster's authority, and the administrator's login.

`kraft-hosts/HOST/` has the script `install` and everything that it needs. `kraft-hosts/security/` has `ca.pem` and
`ca.key`, and `kraft-hosts/client.properties` has the login. The hosts' `server.properties` are the only record of ids
and addresses.

Invariants: a folder appears whole or not at all. An existing host keeps its settings.
"""

import shutil
import uuid
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Final

from broker.access.first_user import FIRST_USER
from broker.configuration.config_file import escaped, read_config_file
from broker.configuration.config_values import ConfigError, endpoint, listeners, split_list, voters
from broker.configuration.meta_properties import (
    FORMATION_PROPERTIES,
    META_PROPERTIES,
    format_directory,
    new_cluster_id,
)
from cli.changes.voters import keep_voters, voter_ids
from cli.client.bootstrap import Server
from cli.client.client_properties import read_client_properties
from cli.client.http_client import HttpClient
from cli.client.login import ServerAccess, chosen_access
from cli.local.data_directory import ADMIN, LocalCluster, LocalNode, SecureAccess, display_path, require_empty
from cli.local.formation import (
    as_written,
    cluster_defaults,
    common_settings,
    node_settings,
    normalise_settings,
    voter_count,
    with_contacts,
)
from cli.local.git_ignore import ignore_in_git
from cli.local.given_settings import keys_with_users
from cli.local.ports import usual_ports
from cli.local.secure_formation import certify_node, create_authority, plan_administrator, read_authority
from cli.local.secure_settings import secure_settings
from cli.machines.host import Host
from cli.machines.service_files import DATA, UNIT, installer_text, unit_text
from cli.node_settings.file_defaults import with_defaults_in_force
from cli.security.authority import hosts_in
from cli.security.client_settings import Connection, java
from cli.security.machine_addresses import LOOPBACK_HOSTS
from cli.terminal.failure import ExitCode, Failure
from cli.terminal.invocation import current
from runtime.system.durable_files import PRIVATE, make_folder, sync_folder, write_file, write_settings

NODE_DIRS: Final = {
    "node.directory": DATA,
    "log.dirs": f"{DATA}/data",
    "metadata.log.dir": f"{DATA}/metadata",
}
"""The default directories of a node on its host. `--set` can change all of them except `node.directory`."""
FIRST_START_FILES: Final = (META_PROPERTIES, FORMATION_PROPERTIES, FIRST_USER)
"""The files that only a cluster's first start needs. They are deleted from the hosts' folders once the cluster runs."""
ANSWER_S: Final = 2.0


def client_settings_file(cluster: LocalCluster) -> Path:
    """Return the path of the client properties with which `kraft` and Kafka's tools log in as the administrator."""
    return cluster.directory / "client.properties"


def read_hosts(directory: Path) -> LocalCluster | None:
    """Read the cluster from the hosts' folders, with its nodes sorted by id. Return None if there are no hosts."""
    if not directory.exists():
        return None
    nodes = sorted(map(_read_node, directory.resolve().glob("*/server.properties")), key=lambda node: node.node_id)
    if not nodes:
        require_empty(directory)
        return None
    found = _settings(nodes[0])
    return LocalCluster(found["cluster.id"], directory.resolve(), tuple(nodes), secure=SecureAccess(nodes[0].host))


def create(
    directory: Path, hosts: Sequence[Host], settings: Sequence[str], wanted_voters: int | None = None
) -> LocalCluster:
    """Write the folder of a new cluster; `settings` (key=value) are for all nodes."""
    voters_count = voter_count(min(len(hosts), wanted_voters or len(hosts)))
    if voters_count == 1 and (keys := keys_with_users(settings)):
        # A node reads first users only when it formats its directory, and this one gets a formatted directory.
        raise Failure(
            f"--set {keys[0]} would create no user, because this cluster begins with one voter: leave it out, and "
            "add the users with kraft user create once the cluster runs",
            ExitCode.USAGE,
        )
    if wanted_voters not in (None, voters_count):
        settings = [f"controller.quorum.wanted.voters={wanted_voters}", *settings]
    with _appearing(directory) as building:
        ignore_in_git(building)
        nodes = tuple(
            _node(number, host, building, voters_count=voters_count) for number, host in enumerate(hosts, start=1)
        )
        cluster = LocalCluster(new_cluster_id(), building, nodes, secure=SecureAccess(nodes[0].host))
        defaults = [f"{key}={value}" for key, value in cluster_defaults(len(hosts)).items()]
        common = normalise_settings([*defaults, *secure_settings(cluster), *as_written(settings)])
        authority = create_authority(cluster)
        for node, host in zip(nodes, hosts, strict=True):
            make_folder(node.directory)
            _write_node(cluster, node, common)
            certify_node(node, authority, _certified(host))
        if voters_count == 1:  # several voters form the cluster themselves
            first = nodes[0]
            directories = {first.node_id: uuid.uuid4()}
            format_directory(first.directory, cluster_id=cluster.cluster_id, node_id=1, voter_directories=directories)
        _write_client_settings(cluster, plan_administrator(nodes[0].directory))
    return _reread(directory)


def add(cluster: LocalCluster, hosts: Sequence[Host], *, timeout_s: float | None) -> LocalCluster:
    """Write folders for further hosts, whose nodes join the running cluster.

    The hosts' files may have been edited since this folder was written. So the new nodes get the defaults that are in
    force, unless `timeout_s` is None because the cluster does not respond.
    """
    common = common_settings(cluster)
    if timeout_s is not None:
        with closing(_client_of(cluster, timeout_s)) as client:
            common = with_defaults_in_force(client, common)
    authority = read_authority(cluster)
    first_id = 1 + max(node.node_id for node in cluster.nodes)
    paths = [f"{key}={escaped(value)}" for key, value in _settings(cluster.nodes[0]).items() if key in NODE_DIRS]
    for node_id, host in enumerate(hosts, start=first_id):
        with _appearing(cluster.directory / host.folder) as building:
            node = replace(_node(node_id, host, building.parent, voters_count=0), directory=building)
            _write_node(cluster, node, [*common, *paths])
            certify_node(node, authority, _certified(host))
    grown = _reread(cluster.directory)
    _write_client_settings(grown, read_client_properties(client_settings_file(cluster)).password or "")
    return grown


def ask_voters(cluster: LocalCluster, wanted: int | None, *, timeout_s: float) -> list[int] | None:
    """Return the ids of the running cluster's voters. If `wanted` is given, first ask the cluster to keep that many.

    If a request fails, raise Failure when `wanted` is given, and otherwise return None.
    """
    client = _client_of(cluster, timeout_s)
    try:
        with closing(client):
            if wanted is not None:
                keep_voters(client, wanted)
            return voter_ids(client.api.get_quorum())
    except Failure as failure:
        if wanted is None:
            return None
        raise Failure(
            f"--voters needs the running cluster; nothing was written: {failure.message}", failure.exit_code
        ) from None


def _client_of(cluster: LocalCluster, timeout_s: float) -> HttpClient:
    access = chosen_access(replace(current(), command_config=str(client_settings_file(cluster))))
    return HttpClient(
        [Server("https", node.host, node.http_port, access) for node in cluster.nodes], timeout_s=timeout_s
    )


def with_all_contacts(cluster: LocalCluster, voters_now: Sequence[int]) -> LocalCluster:
    """List the current voters and then other hosts in every `controller.quorum.voters`. Return the changed cluster.

    A new node contacts the listed nodes first, so a longer list helps it to find a node that runs.
    """
    others = [node.node_id for node in cluster.nodes if node.node_id not in voters_now]
    changed = with_contacts(cluster, [*voters_now, *others])
    update_service_files(changed)
    return changed


def renew(cluster: LocalCluster, hosts: Sequence[Host]) -> list[LocalNode]:
    """Renew each node's certificate that expires within a year or lacks a name in `hosts`. Return the renewed nodes."""
    authority = read_authority(cluster)
    named = {host.name: host for host in hosts}
    renewed = []
    for node in cluster.nodes:
        try:
            known = hosts_in(node.certificate_file)
        except (OSError, ValueError):
            known = []
        wanted = list(dict.fromkeys([*_certified(named.get(node.host, Host(node.host))), *known]))
        if authority.must_renew(node.certificate_file, wanted):
            certify_node(node, authority, wanted)
            renewed.append(node)
    return renewed


def update_service_files(cluster: LocalCluster) -> None:
    """Rewrite the systemd unit and the installer in each host's folder, so that they match this release."""
    for node in cluster.nodes:
        _write_service_files(cluster, node)


def replace_lost_password(cluster: LocalCluster) -> bool:
    """Generate a new password for the administrator if client.properties is missing, and return whether it was missing.

    This adds a file to the first node's folder. That node sets the password from the file at its next start.
    """
    if client_settings_file(cluster).exists():
        return False
    _write_client_settings(cluster, plan_administrator(cluster.nodes[0].directory, may_exist=True))
    return True


def forget_first_start(cluster: LocalCluster) -> None:
    """Delete `FIRST_START_FILES` from the hosts' folders if the cluster runs, so that no host gets them again."""
    files = [node.directory / name for node in cluster.nodes for name in FIRST_START_FILES]
    present = [file for file in files if file.exists()]
    access = ServerAccess(authority_file=cluster.authority_file)
    if present and has_ready_node(Server("https", node.host, node.http_port, access) for node in cluster.nodes):
        for file in present:
            file.unlink()


# -- files -----------------------------------------------------------------------------------------------------------


@contextmanager
def _appearing(folder: Path) -> Iterator[Path]:
    """Yield a temporary folder that is renamed to `folder` when the block ends, or deleted if the block fails."""
    building = folder.with_name(f".{folder.name}.tmp")
    if building.exists():
        shutil.rmtree(building)
    make_folder(building, mode=0o700)
    try:
        yield building
        building.rename(folder)
    except BaseException:
        shutil.rmtree(building, ignore_errors=True)
        raise
    sync_folder(folder.parent)


def _node(node_id: int, host: Host, directory: Path, *, voters_count: int) -> LocalNode:
    node = LocalNode(node_id, *usual_ports(1), is_voter=node_id <= voters_count, directory=directory / host.folder)
    return node.reached_by(host.name)


def _certified(host: Host) -> list[str]:
    return list(dict.fromkeys([host.name, *host.others, *LOOPBACK_HOSTS]))


def _write_node(cluster: LocalCluster, node: LocalNode, common: Sequence[str]) -> None:
    """Write the node's settings, its unit and its installer."""
    chosen = NODE_DIRS | {key: value for key, _, value in (line.partition("=") for line in common) if key in NODE_DIRS}
    own = normalise_settings([*node_settings(cluster, node), *(f"{key}={value}" for key, value in chosen.items())])
    shared = [line for line in common if line.partition("=")[0] not in NODE_DIRS]
    title = f"# Node {node.node_id} on {node.host}, by `kraft init`. Restart the node after a change."
    text = "\n".join([title, *own, "", "# the same for all nodes", *shared, ""])
    write_settings(node.config_file, text)
    _write_service_files(cluster, node)


def _write_service_files(cluster: LocalCluster, node: LocalNode) -> None:
    chosen = NODE_DIRS | _settings(node)
    voters_count = sum(other.is_voter for other in cluster.nodes)
    directories = [
        folder
        for key in ("log.dirs", "metadata.log.dir")
        for folder in split_list(chosen[key])
        if not Path(folder).is_relative_to(DATA)
    ]
    unit = unit_text(node.node_id, may_format=voters_count > 1 or not node.is_voter, directories=directories)
    write_settings(node.directory / UNIT, unit)
    write_file(node.directory / "install", installer_text(node.node_id, directories=directories).encode(), mode=0o755)


def _write_client_settings(cluster: LocalCluster, password: str) -> None:
    connection = Connection(
        bootstrap_servers=",".join(node.kafka for node in cluster.nodes),
        security_protocol="SASL_SSL",
        mechanism="SCRAM-SHA-512",
        user=ADMIN,
        password=password,
        authority=cluster.authority_file.read_text(encoding="ascii"),
    )
    write_file(client_settings_file(cluster), "\n".join([*java(connection), ""]).encode(), mode=PRIVATE)


def _reread(directory: Path) -> LocalCluster:
    cluster = read_hosts(directory)
    assert cluster is not None, "it was just written"
    return cluster


def _read_node(file: Path) -> LocalNode:
    """Read a host's server.properties, and return its node with the addresses that the file advertises."""
    try:
        found = {setting.key: setting.value for setting in read_config_file(file)}
        http = listeners("https")(found["advertised.http.listeners"])[0]
        kafka = listeners()(found["advertised.listeners"])[0]
        _, peer_port = endpoint(found["advertised.peer.listeners"])
        node_id = int(found["node.id"])
        is_voter = node_id in voters(found["controller.quorum.voters"])
    except (ConfigError, KeyError, ValueError) as error:
        reason = f"{error} is missing" if isinstance(error, KeyError) else error
        raise Failure(f"{display_path(file)} is not as `kraft init` writes it ({reason}): fix it") from None
    return LocalNode(node_id, http.port, kafka.port, peer_port, is_voter, file.parent).reached_by(http.host)


def _settings(node: LocalNode) -> dict[str, str]:
    return {setting.key: setting.value for setting in read_config_file(node.config_file)}


def has_ready_node(servers: Iterable[Server]) -> bool:
    """Return whether any of these servers is ready, which proves that the cluster has formed."""
    for server in servers:
        client = HttpClient([server], timeout_s=ANSWER_S)
        try:
            client.api.using(retry=False).get_readiness()
        except Failure:
            continue
        finally:
            client.close()
        return True
    return False
