"""A seeded simulation of peers that have only a list of founders, with lost folders and partitions."""
