"""Tests all decoders with invalid input. ``target`` says what a decoder must guarantee."""
