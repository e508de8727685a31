"""The unit and the installer of `kraft init` under a real systemd, with all its restrictions."""

import os
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

STORY = """
umask 027
run() { what=$1; shift; "$@" >&2; echo "$what: $?"; }
disks() { sed -i "s#^log.dirs=.*#log.dirs=$1#" /etc/kraft/server.properties; }
pid() { systemctl show --property MainPID --value kraft; }
renewals() { journalctl --unit kraft | grep -c 'certificate renewed'; }
renewed() { for _ in $(seq 100); do [ "$(renewals)" = 0 ] || return 0; sleep 0.1; done; return 1; }

/opt/kraft/bin/kraft init --nodes kafka1 --set log.dirs=/disk1/kraft,/disk2/kraft >&2
run install kraft-hosts/kafka1/install
before=$(pid)
/opt/kraft/bin/kraft init --nodes kafka1=10.0.0.1 >&2
kraft-hosts/kafka1/install >&2
run reload systemctl reload kraft
run 'new certificate' renewed
run 'same process' test "$before" = "$(pid)"

install -d -o kraft -g kraft /disk3/kraft
disks /disk1/kraft,/disk2/kraft,/disk3/kraft
run 'added disk' systemctl restart kraft

systemctl stop kraft
rm -r /disk2
disks /disk1/kraft,/disk3/kraft
run 'dead disk' kraft-hosts/kafka1/install
run 'it stays away' test ! -e /disk2

systemctl stop kraft
chmod 700 /disk1
run 'install with a closed disk' kraft-hosts/kafka1/install
"""
EXPECTED = ["install", "reload", "new certificate", "same process", "added disk", "dead disk", "it stays away"]


def can_boot() -> bool:
    """The container runs the packages of this environment with the system's Python."""
    python = Path(f"/usr/bin/python{sys.version_info.major}.{sys.version_info.minor}")
    return os.getuid() == 0 and bool(shutil.which("systemd-nspawn")) and Path("/usr/bin/python3").resolve() == python


@pytest.mark.long
@pytest.mark.skipif(not can_boot(), reason="needs root, systemd-nspawn, and this version of Python in /usr/bin")
def test_a_service_survives_sighup_a_strict_umask_and_disks_that_come_and_go(tmp_path):
    (tmp_path / "story").write_text(STORY)
    script = Path(__file__).with_name("real_systemd.sh")
    command = [script, tmp_path / "machine", sysconfig.get_path("purelib"), tmp_path / "story"]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=240, check=False)
    shutil.rmtree(tmp_path / "machine")
    expected = [*(f"{step}: 0" for step in EXPECTED), "install with a closed disk: 1"]
    assert ended.stdout.splitlines() == expected, ended.stderr
    assert "/disk1/kraft can't be used" in ended.stderr
