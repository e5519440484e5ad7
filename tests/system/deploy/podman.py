"""Sets up podman so that it keeps everything in the folder of a sandbox."""

_STORAGE = """
[storage]
driver = "overlay"
graphroot = "{folder}/graph"
runroot = "/run/containers"
"""
_CONTAINERS = """
[containers]
cgroups = "disabled"
default_ulimits = ["nofile=8192:8192", "nproc=4096:4096"]
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "crun"
[network]
network_backend = "netavark"
network_config_dir = "{folder}/networks"
"""
_REGISTRIES = 'unqualified-search-registries = ["docker.io"]'
"""This setting makes podman complete a short image name as Docker does."""


def set_up_podman(sandbox, archives=()):
    """Make ``podman`` work in ``sandbox``, and load the images in the files ``archives``."""
    for variable, name, text in (
        ("CONTAINERS_STORAGE_CONF", "storage.conf", _STORAGE),
        ("CONTAINERS_CONF", "containers.conf", _CONTAINERS),
        ("CONTAINERS_REGISTRIES_CONF", "registries.conf", _REGISTRIES),
    ):
        (sandbox.folder / name).write_text(text.format(folder=sandbox.folder))
        sandbox.environment[variable] = str(sandbox.folder / name)
    # crun refuses a machine that has both versions of control groups.
    sandbox.run("if mountpoint -q /sys/fs/cgroup/unified; then umount /sys/fs/cgroup/unified; fi")
    for archive in archives:
        sandbox.run(f"podman load --quiet --input '{archive}'")
