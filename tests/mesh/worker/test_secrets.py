"""Secrets in copied files, in an agent's settings, and in what a command sends to its node."""

from __future__ import annotations

import json
import tomllib
from random import Random

import pytest

from mesh.observe.masking import HIDDEN, MaskedStream, Masker
from mesh.observe.prose import masked_arguments
from mesh.worker.agents.codex import PROFILE
from mesh.worker.agents.transcript import Launch
from mesh.worker.file_secrets import secrets_in, without_forge_tokens
from tests.mesh.observe.test_masking import SHAPES

VALUE = "made-up-value"
COLOURS = ("\x1b[32m", "\x1b[01;31m\x1b[K", "\x1b(B\x1b[m", "\\u001b[38;5;2m")
FORMS = (
    *("API_KEY={}", "export DB_PASSWORD='{}'", 'TOKEN = "{}" # mine', "SECRET={} # mine"),
    *("  api-key: {}", '{{"url": "a", "env": {{"X_TOKEN":"{}"}}}}', "//a.example/:_authToken={}"),
    'SIGNING_KEY="-----BEGIN\n{}\n"',
)


def test_colour_hides_no_secret():
    random, masker = Random(1), Masker({"A_TOKEN": VALUE})
    for _ in range(300):
        secret, (a, b, c) = random.choice((VALUE, *SHAPES)), random.choices(COLOURS, k=3)
        at, stream = random.randrange(1, len(secret)), MaskedStream(masker)
        assert masker.mask(f"x {a}{secret[:at]}{b}{secret[at:]}{c} y") == f"x {a}{HIDDEN}{c} y"
        assert masker.mask(f"x{a}{secret}{c}!") == f"x{a}{HIDDEN}{c}!"
        lines = (stream.feed(f"{a}{line}{c}\n") for line in secret.splitlines())
        assert "".join(lines) + stream.flush() == f"{a}{HIDDEN}{c}\n"


def test_files_are_read_as_people_save_them(tmp_path):
    random, path = Random(1), tmp_path / "file"
    others = ["PORT=12345678", "USE_AUTH=true", "KEY_FILE=/etc/app.pem", "A_KEY=${OTHER_NAME}", ""]
    for _ in range(200):
        values = {f"made#up=é{random.random()}" for _ in range(3)}
        lines = [*(random.choice(FORMS).format(value) for value in sorted(values)), *others]
        random.shuffle(lines)
        encoding = random.choice(("utf-8", "utf-8-sig", "utf-16"))
        path.write_text("\n".join(lines), encoding, newline=random.choice(("\n", "\r\n")))
        assert secrets_in(path) == values
        path.write_bytes(b'A_KEY="\\ud800' + random.randbytes(30) + b'"')
        assert all(len(value.encode()) >= 8 for value in secrets_in(path))


def test_settings_lose_forge_tokens_and_nothing_else(monkeypatch):
    monkeypatch.setenv("GITEA_TOKEN", "0f" * 20)
    gone = {"GITHUB_PERSONAL_ACCESS_TOKEN": VALUE, "mine": "0f" * 20, "a": "ghp_" + "a" * 36}
    kept = {"ANTHROPIC_AUTH_TOKEN": VALUE, "GH_TOKEN": "${GH_TOKEN}", "variable": "GITHUB_TOKEN"}
    toml = "\n".join(f"{name} = '{value}'" for name, value in (gone | kept).items())
    for text, read in ((json.dumps(gone | kept), json.loads), (toml, tomllib.loads)):
        assert read(without_forge_tokens(text.encode()).decode()) == dict.fromkeys(gone, "") | kept


def test_prose_is_masked_but_no_id_path_or_file(monkeypatch):
    monkeypatch.setenv("A_TOKEN", VALUE)

    def arguments(prose):
        return {
            **dict.fromkeys(("title", "description", "append", "fix", "choice"), prose),
            **dict.fromkeys(("node", "folder", "content", "branch"), VALUE),
            "set": [["notes", prose], ["branch", VALUE], ["count", 1]],
            "plan": json.dumps([{"title": prose, "files": [VALUE]}]),
        }

    assert masked_arguments(arguments(VALUE)) == arguments(HIDDEN)


@pytest.mark.parametrize("is_confined", [False, True])
def test_codex_has_no_connected_apps_in_the_sandbox(is_confined):
    argv = PROFILE.argv(Launch(None, ("mesh", "mcp"), is_confined=is_confined))
    assert ("features.apps=false" in argv) == is_confined
