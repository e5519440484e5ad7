"""Generates the reference pages of the manual: ``make reference``. This package is not shipped."""
