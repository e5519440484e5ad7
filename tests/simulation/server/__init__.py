"""A seeded simulation of whole servers, through the public API."""
