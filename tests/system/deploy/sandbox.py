"""A sandbox in which root can run systemd, podman or Kubernetes without changing the machine.

* Its network has only a loopback interface, and so no route out.
* The machine's root file system and kernel settings are read-only. The sandbox's own folder is
  writable, and ``/run`` and the working folders in ``/var`` are empty and in memory.
* It has a control group in each hierarchy, and sees that group as the root.
* Its first process ends when the test's process does, and the kernel then kills all the others.
"""

import contextlib
import os
import subprocess
import uuid
from pathlib import Path

from tests.support.waiting import until

_SET_UP = """
hostname sandbox
ip link set lo up
mount --bind "$PWD" "$PWD"
cd "$PWD"
hierarchies=$(grep -E '^[^ ]+ [^ ]+ cgroup2? ' /proc/self/mounts)
umount --recursive /sys
mount -t sysfs sysfs /sys
mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
echo "$hierarchies" | while read -r _ point type options _; do
    mkdir -p "$point"
    mount -t "$type" -o "$options" "$type" "$point"
done
for folder in /run /var/cache /var/lib /var/log /var/tmp /dev/shm; do mount -t tmpfs tmpfs $folder; done
mount --bind /proc/sys /proc/sys
mount --bind /proc/sys/net /proc/sys/net
for folder in /proc/sys /; do mount -o remount,bind,ro $folder; done
mount --make-rshared /
echo ready
exec catatonit -- cat
"""
_NAMESPACES = ("--net", "--mount", "--pid", "--uts", "--ipc", "--cgroup")
_END_TIMEOUT_S = 120


class Sandbox:
    """A context manager. ``folder`` is the working directory, and ``environment`` may be changed."""

    def __init__(self, folder, path=None):
        self.folder = Path(folder)
        self.environment = {
            "PATH": path or os.environ["PATH"],
            "HOME": str(self.folder / "home"),
            "TMPDIR": str(self.folder / "tmp"),
            "LANG": "C.UTF-8",
        }
        self._groups = []
        self._started = []

    def __enter__(self):
        for name in ("home", "tmp"):
            (self.folder / name).mkdir(parents=True, exist_ok=True)
        with contextlib.ExitStack() as stack:
            self._groups = [stack.enter_context(_group_below(own)) for own in _own_groups()]
            unshare = ["unshare", *_NAMESPACES, "--kill-child", "--mount-proc"]
            self._first = stack.enter_context(
                subprocess.Popen(
                    self._in_groups([*unshare, "sh", "-ec", _SET_UP]),
                    cwd=self.folder,
                    env=self.environment,
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    start_new_session=True,
                )
            )
            stack.callback(self._end)
            assert self._first.stdout.readline() == b"ready\n", "the sandbox was not set up"
            pid = self._first.pid
            self._init = Path(f"/proc/{pid}/task/{pid}/children").read_text().strip()
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *error):
        self._stack.close()

    def command(self, script):
        """Return the arguments that run the bash ``script`` inside. It ends at its first failure."""
        enter = ["nsenter", "--target", self._init, *_NAMESPACES, f"--wdns={self.folder}"]
        return self._in_groups([*enter, "bash", "-e", "-o", "pipefail", "-c", script])

    def run(self, script, *, timeout_s=600, check=True, stdin=""):
        """Run ``script`` to its end, and return the ``CompletedProcess`` with its output as text."""
        done = subprocess.run(
            self.command(script),
            env=self.environment,
            input=stdin,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=timeout_s,
        )
        assert done.returncode == 0 or not check, f"{script}\n{done.stdout}\n{done.stderr}"
        return done

    def start(self, script, log="background.log"):
        """Start ``script``, append its output to the file ``log``, and return the ``Popen``."""
        with (self.folder / log).open("ab") as output:
            process = subprocess.Popen(
                self.command(script),
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        self._started.append(process)
        return process

    def _in_groups(self, arguments):
        join = "".join(f"echo $$ > '{group}/cgroup.procs'; " for group in self._groups)
        return ["sh", "-ec", join + 'exec "$@"', "sh", *arguments]

    def _end(self):
        self._first.stdin.close()
        for process in (self._first, *self._started):
            process.wait(_END_TIMEOUT_S)


def _own_groups():
    """Return the folder of this process's control group in each hierarchy."""
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    groups = []
    for mount in Path("/proc/self/mounts").read_text().splitlines():
        _, point, kind, options = mount.split()[:4]
        for _, controllers, path in lines:
            in_version_1 = kind == "cgroup" and controllers.split(",")[0] in options.split(",")
            if in_version_1 or (kind == "cgroup2" and not controllers):
                groups.append(Path(point + path))
    return groups


@contextlib.contextmanager
def _group_below(parent):
    group = parent / f"deploy-check-{uuid.uuid4().hex[:8]}"
    group.mkdir()
    try:
        for name in ("cpuset.cpus", "cpuset.mems"):
            if (group / name).exists():
                (group / name).write_text((parent / name).read_text())
        yield group
    finally:
        for folder, _, _ in os.walk(group, topdown=False):
            processes = Path(folder, "cgroup.procs")
            until(processes.read_text, lambda left: not left, within_s=_END_TIMEOUT_S)
            Path(folder).rmdir()
