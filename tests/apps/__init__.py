"""Tests of `mesh.App`: its handlers, steps and `on_failure`, judged by what the handlers saw."""
