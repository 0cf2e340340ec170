"""Agents' recorded output, read as a transcript."""

from __future__ import annotations

import json
from pathlib import Path

RECORDED = Path(__file__).parents[2] / "worker" / "agents" / "recorded"


def recorded(name: str) -> str:
    return (RECORDED / f"{name}.jsonl").read_text()


def said(text: str) -> str:
    return json.dumps({"type": "assistant", "message": {"content": [{"text": text}]}}) + "\n"
