"""A real daemon among the files of a pod, and as root on the folder of another user."""

import os
import signal
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from pinstate.cid import cid_text, raw_sha256_cid
from tests.support.node.folder_owners import (
    USER,
    add_group_rights,
    give_away,
    needs_root,
    of_root,
    tree,
)
from tests.support.processes.daemons import made_peers, pins_of

pytestmark = [pytest.mark.root, pytest.mark.timeout(240), needs_root]

GROUP = 2000
CID = cid_text(raw_sha256_cid(b"kept"))
ONLY_FOLDER_IS_WRITABLE = (
    'mount --bind "$0" "$0"; for each in /tmp /var/tmp; do '
    'mount --rbind "$each" "$each"; mount -o remount,bind,ro "$each"; done; exec "$@"'
)


def test_user_starts_in_a_pod_on_the_folder_of_a_killed_daemon_of_root() -> None:
    # Only root can enter the temporary folders of pytest.
    with TemporaryDirectory(dir="/tmp") as base, made_peers(Path(base)) as [daemon]:
        folder, secret = daemon.folder, Path(base, "secret")
        folder.parent.chmod(0o755)
        give_away(folder)
        daemon.start()
        daemon.wait_until(lambda status: bool(status["leader"]))
        with daemon.http() as http:
            http.post(f"/pins/{CID}").raise_for_status()
        daemon.stop(signal.SIGKILL)
        assert [] == of_root(folder)

        # Kubernetes mounts a Secret read-only, with links to files of root.
        (secret / "..1").mkdir(parents=True)
        (secret / "..data").symlink_to("..1")
        (folder / "identity.json").rename(secret / "..1/identity.json")
        (secret / "identity.json").symlink_to("..data/identity.json")
        os.chown(secret / "identity.json", 0, GROUP)
        (secret / "identity.json").chmod(0o440)
        add_group_rights(folder)
        for path in tree(folder):
            os.chown(path, USER, GROUP)
        os.chown(folder, 0, GROUP)
        os.chown(folder / "service.json", 0, GROUP)
        (folder / "identity.json").symlink_to(secret / "identity.json")
        # The capability lets the user read the code, wherever it is. It allows no write.
        user = (f"--reuid={USER}", f"--regid={USER}", f"--groups={GROUP}")
        reading = ("--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search")
        daemon.program = (
            *("unshare", "--mount", "sh", "-ec", ONLY_FOLDER_IS_WRITABLE, str(folder)),
            *("setpriv", *user, *reading, *daemon.program),
        )
        daemon.start()
        daemon.wait_until(lambda status: bool(status["leader"]))

        assert {CID} == pins_of(daemon)
        assert 0 == daemon.stop()
        shared = [path for path in tree(folder) if path.stat().st_mode & 0o020]
        assert [folder, folder / "service.json"] == shared
        assert f"group {GROUP} can change {folder}/service.json" in daemon.said()
