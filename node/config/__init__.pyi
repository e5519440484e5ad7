from .folder import Folder as Folder
from .loading import load_config as load_config
from .service_json import ServiceJSON as ServiceJSON
from .settings import NodeConfig as NodeConfig
