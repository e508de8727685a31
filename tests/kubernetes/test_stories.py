"""The chart on a real control plane of Kubernetes, each story in namespaces of its own. `stories.py` has them."""

import shutil
import subprocess
import sys

import pytest

from tests.faults.harness.upgrades import LAST_RELEASE, RELEASE_OF_VERSION_5, unpack
from tests.kubernetes.control_plane import CHART, PROGRAMS
from tests.kubernetes.second_day import OLD_RELEASE
from tests.machines.namespaces import OWN, why_not

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

FROM_OLD_RELEASE = {"upgrade_from_an_old_release": LAST_RELEASE, "subcharts": RELEASE_OF_VERSION_5}


@pytest.mark.parametrize(
    "story",
    [
        "dry_run",
        "zones",
        "restarts_after_zones_have_changed",
        "upgrade_and_losses",
        "three_five_three_five",
        "one_to_three_with_tls",
        "wrong_image",
        "repair_only_where_it_is_safe",
        *FROM_OLD_RELEASE,
        "larger_volumes",
        "backup_uninstall_and_restore",
        "leftover_volume",
    ],
)
def test_story(story, tmp_path):
    if missing := [program for program in PROGRAMS if shutil.which(program) is None]:
        pytest.skip(f"there is no {missing[0]} here: see .ci/install")
    if reason := why_not():
        pytest.skip(reason)
    if story in FROM_OLD_RELEASE:
        unpack(FROM_OLD_RELEASE[story], tmp_path / OLD_RELEASE)
    command = [*OWN, sys.executable, "-m", "tests.kubernetes.stories", story, str(tmp_path)]
    assert subprocess.run(command, cwd=CHART.parents[1], check=False).returncode == 0, f"the logs are in {tmp_path}"
