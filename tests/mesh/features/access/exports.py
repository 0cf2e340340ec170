"""The script that verifies an exported audit log."""

from __future__ import annotations

import importlib.util
from pathlib import Path

PROGRAM = Path(__file__).resolve().parents[4] / "tools" / "verify_audit.py"
spec = importlib.util.spec_from_file_location("verify_audit", PROGRAM)
verifier = importlib.util.module_from_spec(spec)
spec.loader.exec_module(verifier)
