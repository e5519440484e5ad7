"""A peer's configuration: its folder, service.json and environment variables."""

from node.config.folder import Folder
from node.config.loading import load_config
from node.config.service_json import ServiceJSON
from node.config.settings import NodeConfig

__all__ = ["Folder", "NodeConfig", "ServiceJSON", "load_config"]
