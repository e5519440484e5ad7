"""Measures this project and its contenders side by side. See benchmarks/README.md."""
