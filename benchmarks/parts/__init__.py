"""The parts of the benchmark suite. Each module defines one ``PART``."""
