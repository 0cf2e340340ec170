"""A program that replaces the key of a home."""

from __future__ import annotations

REKEY = """
import os, sys
from pathlib import Path
from mesh.node.clock import wall_ms
from mesh.node.rekey import rekey_home
from mesh.storage import Home
done = rekey_home(Home(Path(sys.argv[1])), sys.argv[2], wall_ms())
os.write(1, done.node_key.hex().encode())
"""
