"""The toolchains' settings files for a confined command, which have none of the user's tokens."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from mesh.storage.replacing import replacing
from mesh.worker.sandbox.toolchains import TOOLCHAINS


def copies() -> dict[str, str]:
    """Return the text of each file that the table copies, by its name in the private home."""
    found = {}
    for name, (place, keys) in (item for row in TOOLCHAINS for item in row.copied.items()):
        with suppress(OSError, ValueError):
            text = place.path().read_text()
            found[name] = excerpt(text, keys.split()) if keys else text
    return found


def excerpt(text: str, keys: list[str]) -> str:
    """Return a TOML document with only the dotted *keys* of *text*. Raises ValueError."""
    import tomllib  # noqa: PLC0415 - few machines have such a file

    document = tomllib.loads(text)
    lines = []
    for key in keys:
        value: object = document
        for part in key.split("."):
            value = value.get(part) if isinstance(value, dict) else None
        if value is not None:
            lines.append(f"{key} = {toml(value)}\n")
    return "".join(lines)


def toml(value: object) -> str:
    """Return *value* as TOML, on one line."""
    if isinstance(value, dict):
        return "{" + ", ".join(f"{toml(k)} = {toml(v)}" for k, v in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(toml, value)) + "]"
    return json.dumps(value, ensure_ascii=False, default=str).replace("\x7f", r"\u007f")


def write(root: Path, files: Mapping[str, str]) -> None:
    """Write *files* below *root*, where a command may have left links. None is followed."""
    for name, text in files.items():
        *folders, last = name.split("/")
        handles = [os.open(root, os.O_RDONLY)]
        # A command that has damaged its cache goes without these settings.
        with suppress(OSError):
            for folder in folders:
                with suppress(FileExistsError):
                    os.mkdir(folder, dir_fd=handles[-1])
                flags = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
                handles.append(os.open(folder, flags, dir_fd=handles[-1]))
            with replacing(Path(last), mode=0o644, dir_fd=handles[-1]) as file:
                file.write(text.encode())
        for handle in handles:
            os.close(handle)
