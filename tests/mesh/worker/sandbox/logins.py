"""A stored login of Claude Code."""

from __future__ import annotations

import json
import time

STORE = ".claude/.credentials.json"


def stored(name, lifetime_s=3_600):
    tokens = {"accessToken": name, "refreshToken": f"secret-{name}"}
    tokens["expiresAt"] = int(time.time() + lifetime_s) * 1_000
    return json.dumps({"claudeAiOauth": tokens, "mcpOAuth": {"server": "secret"}})


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def program(home, name, script, version="2.1.301"):
    tell = f'[ "$1" = --version ] && exec echo "{version} (Claude Code)"'
    write(home / "bin" / name, f"#!/bin/sh\n{tell}\n{script}")
    (home / "bin" / name).chmod(0o755)
