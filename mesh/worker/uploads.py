"""
Attaching evidence to tasks, at once or when the node can store it.

An upload is the arguments of `file_upload`, with content of any size. One that has to wait is kept
in the spool's folder, where every worker of the machine finds it; on a full disk, in memory.
"""

from __future__ import annotations

import base64
import json
import tempfile
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from attrs import define, field

from mesh.core.errors import MeshError
from mesh.storage import spool
from mesh.worker.results import Caller

Upload = Mapping[str, Any]

#: Longer content, in base64, is attached by its path, in a call and an entry of its own.
CONTENT_CHARACTERS_MAX: Final = 256 * 1024 * 4 // 3
#: Beyond this many uploads that wait, the oldest are dropped.
WAITING_MAX: Final = 200


def send(call: Caller, upload: Upload) -> None:
    """Attach *upload* now. Raises MeshError or OSError."""
    if len(upload["content"]) <= CONTENT_CHARACTERS_MAX:
        call("file_upload", upload)
        return
    with tempfile.TemporaryDirectory(prefix="mesh-") as folder:
        path = Path(folder) / upload["name"]
        path.write_bytes(base64.b64decode(upload["content"]))
        call("attach", {**upload, "content": None, "files": [str(path)]})


@define(eq=False)
class Outbox:
    """The uploads that wait."""

    _unsaved: deque[Upload] = field(factory=lambda: deque(maxlen=WAITING_MAX))

    def keep(self, home: Path, upload: Upload) -> None:
        try:
            spool.save_upload(home, upload)
        except OSError:
            self._unsaved.append(upload)

    def flush(self, home: Path, call: Caller) -> None:
        """Try each upload that waits, oldest first. Raises OSError."""
        for _ in range(len(self._unsaved)):
            if not _is_settled(call, upload := self._unsaved.popleft()):
                self.keep(home, upload)
        # Another worker may have sent one meanwhile.
        with suppress(FileNotFoundError):
            paths = spool.upload_files(home)
            for at, path in enumerate(paths):
                if len(paths) - at > WAITING_MAX or _is_settled(call, _load(path)):
                    path.unlink()


def _load(path: Path) -> Upload | None:
    with suppress(ValueError):
        if isinstance(upload := json.loads(path.read_bytes()), dict) and "content" in upload:
            return upload
    return None


def _is_settled(call: Caller, upload: Upload | None) -> bool:
    try:
        if upload is not None:
            send(call, upload)
    except (MeshError, OSError) as error:
        return not spool.may_pass(error)
    return True
