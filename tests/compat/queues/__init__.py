"""Tests of queues together with the other features of their topics."""
