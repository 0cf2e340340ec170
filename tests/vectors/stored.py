"""Reads the stored vectors."""

import json
from pathlib import Path
from typing import Any

HERE = Path(__file__).parent


def of_json(value: Any) -> Any:
    if isinstance(value, dict) and set(value) == {"hex"}:
        return bytes.fromhex(value["hex"])
    if isinstance(value, dict):
        return {key: of_json(item) for key, item in value.items()}
    return tuple(of_json(item) for item in value) if isinstance(value, list) else value


def load(name: str) -> Any:
    return of_json(json.loads((HERE / f"{name}.json").read_text(encoding="utf-8")))
