"""The texts of a host's systemd unit and of the script that installs its node, and the paths that both use."""

import shlex
from collections.abc import Sequence
from typing import Final

CONFIGURATION: Final = "/etc/kraft"
DATA: Final = "/var/lib/kraft"
PROGRAM: Final = "/opt/kraft"
"""The virtual environment on a host in which Kraft is installed."""
USER: Final = "kraft"
UNIT: Final = "kraft.service"

_UNIT_TEXT: Final = f"""\
# Written by `kraft init`.
[Unit]
Description=Kraft, node {{node_id}}
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Service]
Type=notify
User={USER}
ExecStart={PROGRAM}/bin/kraft node -c {CONFIGURATION}/server.properties{{options}}
ExecReload=/bin/sh -c 'kill -HUP $MAINPID'
Restart=on-failure
RestartSec=5
# a restart would not help: the configuration or a data directory is wrong (2), or the program can't be run (203)
RestartPreventExitStatus=2 203
# after a crash a node checks its newest segments before it serves
TimeoutStartSec=infinity
TimeoutStopSec=45
WatchdogSec=60
LimitNOFILE=100000
StateDirectory={USER}
StateDirectoryMode=0750
UMask=0027

CapabilityBoundingSet=
LockPersonality=yes
NoNewPrivileges=yes
PrivateDevices=yes
PrivateTmp=yes
ProtectClock=yes
ProtectControlGroups=yes
ProtectHome=yes
ProtectHostname=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
# not strict, so that only server.properties names the disks; the user can write to its own folders only
ProtectSystem=full
ReadOnlyPaths={PROGRAM}
{{writable}}RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX AF_NETLINK
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
SystemCallArchitectures=native
SystemCallErrorNumber=EPERM
SystemCallFilter=@system-service

[Install]
WantedBy=multi-user.target
"""

_INSTALLER_TEXT: Final = f"""\
#!/bin/sh
# Installs node {{node_id}} on this host and starts it. Run it again with new files of `kraft init`: it replaces the
# certificate and the unit, and keeps the data and a changed {CONFIGURATION}/server.properties.
set -eu
cd "$(dirname "$0")"
fail() {{{{ echo "install: $1" >&2; exit 1; }}}}
[ "$(id -u)" = 0 ] || fail "must run as root"
[ -x {PROGRAM}/bin/kraft ] || fail "there is no {PROGRAM}/bin/kraft: install Kraft there first"
case $(realpath {PROGRAM}/bin/python3) in
/home/* | /root/*) fail "{PROGRAM} uses a Python in a home folder, which services can't read: use the system's" ;;
esac

getent passwd {USER} >/dev/null || useradd --system --user-group --home-dir {DATA} --shell /usr/sbin/nologin {USER}
install -d -m 750 -o root -g {USER} {CONFIGURATION}
install -d -m 750 -o {USER} -g {USER} {DATA}
chmod -R a+rX {PROGRAM} # pip follows root's umask

# The first sets the password of admin. The others begin the cluster of a single voter, which keeps those that it has.
for file in first-user.json formation.properties meta.properties; do
    [ ! -e "$file" ] || {{{{ [ "$file" != first-user.json ] && [ -e {DATA}/meta.properties ]; }}}} ||
        install -m 600 -o {USER} -g {USER} "$file" {DATA}
done
sync -f {DATA} # a power failure must not lose both copies
rm -f first-user.json formation.properties meta.properties

install -m 640 -o root -g {USER} ca.pem certificate.key certificate.pem {CONFIGURATION}
if [ ! -e {CONFIGURATION}/server.properties ]; then
    install -d -m 750 -o {USER} -g {USER} {{data}}
    install -m 640 -o root -g {USER} server.properties {CONFIGURATION}
fi
# A node that is named as the only voter would begin a new cluster on an empty disk.
if voters=$(grep '^controller.quorum.voters=.*,' server.properties); then
    sed -i "s/^controller.quorum.voters=[^,]*$/$voters/" {CONFIGURATION}/server.properties
fi
cmp -s server.properties {CONFIGURATION}/server.properties ||
    echo "install: keeps {CONFIGURATION}/server.properties, which differs from the new one"
install -m 644 {UNIT} /etc/systemd/system/{UNIT}
systemctl daemon-reload
systemctl enable {UNIT}
sync -f . {PROGRAM} {CONFIGURATION} /etc/systemd/system # the node needs these files after a power failure
systemctl start {UNIT} || {{{{
    journalctl --unit {UNIT} --lines 10 --output cat --no-pager >&2 || true
    fail "the node did not start; fix that, and run: systemctl restart {UNIT}"
}}}}
"""


def unit_text(node_id: int, *, may_format: bool, directories: Sequence[str]) -> str:
    """Return the text of a node's systemd unit.

    With `may_format`, the node may start with an empty disk. `directories` are its data directories outside `DATA`.
    """
    # The unit's ProtectSystem=full makes /usr and /etc read-only, so folders there need an exception.
    protected = [folder for folder in directories if folder.startswith(("/usr/", "/etc/"))]
    writable = "".join(f'ReadWritePaths="-{folder}"\n' for folder in protected)
    return _UNIT_TEXT.format(node_id=node_id, options=" --format" if may_format else "", writable=writable)


def installer_text(node_id: int, *, directories: Sequence[str]) -> str:
    """Return the text of the script `install`, which expects the other files of the host's folder beside it."""
    return _INSTALLER_TEXT.format(node_id=node_id, data=shlex.join([DATA, *directories]))
