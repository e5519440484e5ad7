"""The settings of each section of service.json. ``node.config.schema`` lists all of them."""
