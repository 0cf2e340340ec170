"""The settings of `config.toml` that apply to an embedded node; `cli` writes and validates them."""

from __future__ import annotations

import codecs
import tomllib
from pathlib import Path
from typing import Any, Final

from mesh.api.sdk.errors import log_warning

#: The settings that the background services read, with their types in the file.
_TYPES: Final = {
    "access_log": bool,
    "alerts": list,
    "backup_folder": str,
    "backup_passphrase_file": str,
    "files_quota_mb": int,
    "mail_server": str,
    "programs": list,
    "spawn_user": str,
}


class SavedSettings:
    """Reads the current settings of a home. While the file is invalid, there are none."""

    def __init__(self, home: Path) -> None:
        self._path = home / "config.toml"
        self._last_problem = ""

    def __call__(self) -> dict[str, Any]:
        try:
            return self._read()
        except FileNotFoundError:
            return {}
        except (OSError, ValueError) as error:
            if str(error) != self._last_problem:
                self._last_problem = str(error)
                log_warning(f"{self._path} is ignored: {error}; correct it with `mesh config set`")
            return {}

    def _read(self) -> dict[str, Any]:
        data = self._path.read_bytes()
        is_utf16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
        saved = tomllib.loads(data.decode("utf-16" if is_utf16 else "utf-8-sig"))
        found = {name: value for name, value in saved.items() if name in _TYPES}
        for name, value in found.items():
            if type(value) is not _TYPES[name]:
                raise ValueError(f"{name} must be of type {_TYPES[name].__name__}")
            if name.startswith("backup_") and value:
                found[name] = str(Path(str(value)).expanduser())
        return found
