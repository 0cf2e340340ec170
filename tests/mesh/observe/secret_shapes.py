"""Secrets in the shapes that their vendors give them."""

from __future__ import annotations

KEY_BLOCK = "-----BEGIN {0} KEY-----\nbWFkZSB1cA==\nYWdhaW4=\n-----END {0} KEY-----".format(
    "PRIVATE"
)
SHAPES = [
    "sk-ant-" + "a1" * 20,
    "ghp_" + "a1" * 18,
    "AKIA" + "A1" * 8,
    "AIza" + "a" * 35,
    "xoxb-" + "1" * 20,
    ".".join(["eyJ" + "a" * 10] * 3),
    KEY_BLOCK,
    "wnjoin" + "a2" * 40,
    "WNJOIN" + "A2" * 40,
]
