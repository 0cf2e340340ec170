"""Where the user's toolchains are installed."""

from __future__ import annotations

import os
from pathlib import Path

USER = Path.home()
MANAGERS = {"RUSTUP_HOME": ".rustup", "CARGO_HOME": ".cargo", "PYENV_ROOT": ".pyenv"}
ROOTS = {name: os.environ.get(name, str(USER / folder)) for name, folder in MANAGERS.items()}
