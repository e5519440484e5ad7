"""The values that the peer sets in Kubo's configuration. An operator may change all others."""

import hashlib
import hmac
from collections.abc import Mapping
from typing import Any, Final

from node.config.settings import KuboConfig
from raft_over_libp2p.limits import MIB

_KEY_LABEL: Final = b"raft-over-libp2p managed Kubo swarm key 1"
"""Members derive their swarm key with this label, so it must be the same in all releases."""
_NEVER: Final = "876000h0m0s"
"""A century, as Kubo writes it. Kubo crashes on an interval of zero."""
_NETWORK: Final[Mapping[str, tuple[object, object]]] = {
    "AutoConf.Enabled": (False, None),
    "AutoNAT.ServiceMode": ("disabled", None),
    "AutoTLS.Enabled": (False, None),
    "Bootstrap": (None, ["auto"]),
    "DNS.Resolvers": (None, {".": "auto"}),
    "Discovery.MDNS.Enabled": (False, True),
    "HTTPRetrieval.Enabled": (False, None),
    # Kubo would save the members as backup bootstrap peers, and dial them after they have left.
    "Internal.BackupBootstrapInterval": (_NEVER, None),
    # Otherwise Kubo asks a peer with a public address only if that peer has sent a block before.
    "Internal.Bitswap.BroadcastControl.Enable": (False, None),
    "Ipns.DelegatedPublishers": (None, ["auto"]),
    "Peering.Peers": (None, None),
    "Provide.Enabled": (False, None),
    "Routing.DelegatedRouters": (None, ["auto"]),
    "Routing.Type": ("none", None),
    "Swarm.DisableNatPortMap": (True, False),
    # Without the relay transport, Kubo refuses to start if one of the next three settings is on.
    "Swarm.EnableHolePunching": (None, None),
    "Swarm.RelayClient.Enabled": (None, None),
    "Swarm.RelayService.Enabled": (None, None),
    "Swarm.Transports.Network.Relay": (False, None),
    "Swarm.Transports.Network.Websocket": (False, None),
}
"""The value of each key in a private and in the public network. None stands for Kubo's default."""


def apply_settings(
    document: dict[str, Any], config: KuboConfig, *, was_public: bool, peer_syncs: bool = False
) -> None:
    """Change Kubo's configuration ``document``. A public Kubo keeps its operator's network settings.

    With ``peer_syncs``, this peer syncs the folder ``blocks`` in Kubo's place.
    """
    values: dict[str, object] = {
        "Addresses.API": [],  # A flag names the socket, because the folder may move.
        "Addresses.Gateway": [],  # A gateway would serve the content without a password.
        "Addresses.Swarm": list(config.listen_multiaddrs),
        # Kubo still writes the buffered blocks of a CAR file after the disk's floor has ended the upload.
        "Import.BatchMaxSize": 4 * MIB,
        "Plugins.Plugins.telemetry.Disabled": True,
    }
    if config.is_private:
        values |= {name: private for name, (private, _) in _NETWORK.items()}
        # With this policy, Kubo sends the root of `ipfs files` to a remote pinning service.
        for service in ((document.get("Pinning") or {}).get("RemoteServices") or {}).values():
            _set(service, "Policies.MFS.Enable", value=False)
    elif not was_public:
        values |= {name: public for name, (_, public) in _NETWORK.items()}
    for name, value in values.items():
        _set(document, name, value)
    _set_syncs(document, peer_syncs=peer_syncs)


def saves_backup_peers(document: dict[str, Any]) -> bool:
    """Tell whether a Kubo with the configuration ``document`` saves backup bootstrap peers."""
    return (document.get("Internal") or {}).get("BackupBootstrapInterval") != _NEVER


def undo_settings(document: dict[str, Any]) -> None:
    """Make Kubo sync each block again, and restore its default batch size. All other settings stay."""
    _set(document, "Import.BatchMaxSize", None)
    _set_syncs(document, peer_syncs=False)


def _set_syncs(document: dict[str, Any], *, peer_syncs: bool) -> None:
    # With WriteThrough, Kubo would replace a durable block file by one that is not synced yet.
    _set(document, "Datastore.WriteThrough", False if peer_syncs else None)
    for mount in document["Datastore"]["Spec"].get("mounts", ()):
        if (store := mount.get("child", mount))["type"] == "flatfs":
            store["sync"] = not (peer_syncs and store.get("path") == "blocks")


def swarm_key(config: KuboConfig) -> str:
    """Return the content of the file ``swarm.key``. The key does not reveal the cluster's secret."""
    key = hmac.digest(bytes.fromhex(config.secret_hex), _KEY_LABEL, "sha256")
    return f"/key/swarm/psk/1.0.0/\n/base16/\n{key.hex()}\n"


def key_fingerprint(config: KuboConfig) -> str:
    """Return a text that is equal for the Kubos of one private network; empty in the public one."""
    return hashlib.sha256(swarm_key(config).encode()).hexdigest()[:16] if config.is_private else ""


def _set(table: dict[str, Any], name: str, value: object) -> None:
    *sections, key = name.split(".")
    for section in sections:
        table[section] = table.get(section) or {}
        table = table[section]
    if value is None:
        table.pop(key, None)
    else:
        table[key] = value
