"""Tests of liveness and task distribution, and a small deterministic network of engines."""
