"""``make deploy-check``: the files of ``packaging/`` under real systemd, podman and Kubernetes.

The cases are in ``check_*.py``, which ``make test`` does not collect. Each runs in a ``sandbox``.
``base_system`` and ``images`` build what a registry would supply, and ``podman`` sets up podman.
``safety`` runs ``outsider`` against a peer, to learn what others can read.
"""
