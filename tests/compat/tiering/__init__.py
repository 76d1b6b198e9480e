"""Tiered storage and restores."""
