"""The matrix of mixed clusters: its settings, its cases and the report."""
