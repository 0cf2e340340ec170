"""Secrets in copied files, in an agent's settings, and in what a command sends to its node."""

from __future__ import annotations

import json
import tomllib
from random import Random

import pytest

from mesh.observe import masking
from mesh.observe.masking import HIDDEN, MaskedStream, Masker
from mesh.observe.prose import masked_arguments
from mesh.worker.agents.codex import PROFILE
from mesh.worker.agents.transcript import Launch
from mesh.worker.file_secrets import secrets_in, without_forge_tokens
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees.local_files import spare_tracked_values
from tests.mesh.observe.secret_shapes import SHAPES
from tests.mesh.worker.git.projects import ENVIRONMENT, clone, make_origin, sh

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


def with_data(value):
    tool = {"params": {"arguments": {"fields": {"object": value}}}}
    return {
        "set": [["object", value], ["labels", [value, "b"]]],
        "add": {"labels": value},
        "meta": [["source", value]],
        "data": json.dumps({"text": value}),
        "plan": json.dumps([{"title": "A", "subtasks": [{"title": "B", "object": value}]}]),
        "message": json.dumps(tool),
    }


def test_data_is_not_masked_for_a_variables_name(monkeypatch):
    monkeypatch.setenv("S3_KEY", VALUE)
    assert masked_arguments(with_data(VALUE), pytest.fail) == with_data(VALUE)


@pytest.mark.parametrize("secret", ["of-a-provider", "of-the-forge", "of-a-copy", *SHAPES[:2]])
def test_a_certain_secret_is_masked_in_data_with_a_warning(monkeypatch, secret):
    monkeypatch.setenv("OPENAI_API_KEY", "of-a-provider")
    monkeypatch.setenv("GITEA_TOKEN", "of-the-forge")
    monkeypatch.setattr(masking, "COPIED", {"of-a-copy"})
    warnings = []
    assert masked_arguments(with_data(secret), warnings.append) == with_data(HIDDEN)
    assert "'object'" in warnings[0] and secret not in "".join(warnings)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize(
    ("name", "text", "secrets"),
    [
        ("master.key", "0f" * 16, {"0f" * 16}),
        ("licence", "bWFkZS11cC12YWx1ZS0xMg==\r\n", {"bWFkZS11cC12YWx1ZS0xMg=="}),
        ("db_password.txt", "correct horse: battery\n", {"correct horse: battery"}),
        ("secrets/db", f"\n{VALUE}\n\n", {VALUE}),
        ("keys.txt", f"#production\n{VALUE}\n{VALUE}2\n", {VALUE, f"{VALUE}2"}),
        ("secrets.yml", f"development:\n  api_key: {VALUE}\n", {VALUE}),
        (".python-version", "pypy3.10-7.3.12\n", set()),
        (".env", "DATABASE=shop_development_1", set()),
    ],
)
def test_a_key_file_is_a_secret_as_a_whole(tmp_path, name, text, secrets, encoding):
    (tmp_path / "secrets").mkdir()
    (tmp_path / name).write_text(text, encoding)
    assert secrets_in(tmp_path / name) == secrets


def test_only_what_the_target_had_before_the_run_is_spared(tmp_path, monkeypatch):
    variables = {"PGPASSWORD": "postgres", "PAY_KEY": VALUE}
    for name, value in (ENVIRONMENT | variables).items():
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(masking, "IS_TRACKED", {})
    folder, text = clone(make_origin(tmp_path), "shop"), f"postgres {VALUE}"
    for word in text.split():
        sh(folder, f"echo {word} >> notes; git add .; git commit -qm notes")
        spare_tracked_values(Repository.open(folder), ())
    assert Masker(variables).mask(text) == f"postgres {HIDDEN}"

    of_a_command = variables | {masking.TRACKED_VARIABLE: " ".join(masking.tracked_digests())}
    masking.IS_TRACKED.clear()
    assert Masker(of_a_command).mask(text) == f"postgres {HIDDEN}"
