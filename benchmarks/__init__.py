"""Measures this project and its contenders side by side. See docs/performance.md."""
