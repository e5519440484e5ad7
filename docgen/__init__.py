"""Generates the pages of docs/reference: ``make reference``. This package is not shipped."""
