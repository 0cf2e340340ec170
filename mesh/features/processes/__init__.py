"""Processes that a node starts and looks after: agents and services of this machine."""
