"""Starts the clusters and wraps the clients that the tests use."""
