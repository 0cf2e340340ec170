"""The sets of registries come from the installed package managers. Nothing here connects."""

import json
import os
import tomllib
from pathlib import Path
from random import Random

import pytest

from mesh.core.errors import Precondition
from mesh.worker.sandbox import settings_files
from mesh.worker.sandbox.hosts import Host
from mesh.worker.sandbox.logins import Login
from mesh.worker.sandbox.policy import Policy
from mesh.worker.sandbox.registries import SETS, public, registries_in
from mesh.worker.sandbox.toolchains import TOOLCHAINS

pytestmark = pytest.mark.full


URL = "https://ana:secret@mirror.test:81/x/"


@pytest.fixture
def home(tmp_path, monkeypatch):
    for name in [*os.environ]:
        if name.upper().startswith(("PIP_", "UV_", "NPM_", "XDG_", "CARGO_")):
            monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    return tmp_path


def put(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755)


def answering(text):
    return f"#!/bin/sh\n[ \"$PWD\" = / ] && echo '{text}'\n"


def hosts(*words):
    return Policy.read(lambda key: words if key == "mesh.allowHost" else (), Path(), Login()).hosts


def test_npm_names_its_registry_from_outside_the_repository(home):
    with pytest.raises(Precondition, match="@npm"):
        hosts("@npm")
    put(home / "npm", answering(URL))
    assert hosts("@NPM, other.test") == (Host("other.test"), Host("mirror.test", 81))
    assert Host("mirror.test", 81) in hosts("@registries")


def test_uv_names_its_index_where_no_python_has_pip(home, monkeypatch):
    monkeypatch.setattr("sys.executable", str(home / "none"))
    put(home / "uv", answering("--default-index <INDEX> (by default: <https://index.test/simple>)"))
    assert hosts("@pypi") == (Host("index.test"),)


def test_pip_names_its_index_and_its_file_host(home, monkeypatch):
    index = pytest.importorskip("pip._internal.models.index").PyPI
    monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
    assert hosts("@pypi") == (Host(index.netloc), Host(index.file_storage_domain))


MIRRORS = {
    "pip": ("@pypi", {".config/pip/pip.conf": f"[global]\nindex-url = {URL}"}),
    "uv": ("@pypi", {".config/uv/uv.toml": f'[[index]]\nurl = "{URL}"\ndefault = true'}),
    "npm": ("@npm", {"npm": answering(URL)}),
    "scope": (
        "@npm",
        {
            "npm": answering("https://other.test"),
            ".npmrc": f"@shop:registry={URL}\n//mirror.test:81/:_authToken=secret",
        },
    ),
    "yarn": ("@yarn", {"yarn": answering(URL)}),
    "conda": ("@conda", {"conda": answering(json.dumps({"channels": [f"{URL}t/secret/noarch"]}))}),
    "go": ("@go", {"go": answering(json.dumps({"GOPROXY": f"{URL},direct", "GOSUMDB": "off"}))}),
    "cargo": (
        "@cargo",
        {
            ".cargo/config.toml": '[source.crates-io]\nreplace-with = "own"\n'
            f'[registries.own]\nindex = "sparse+{URL}"\ntoken = "secret"'
        },
    ),
    "maven": (
        "@maven",
        {
            ".m2/settings.xml": '<settings xmlns="urn:settings"><servers><server><password>secret'
            "</password></server></servers><mirrors><mirror><id>own</id><mirrorOf>*</mirrorOf>"
            f"<url>{URL}</url></mirror></mirrors></settings>"
        },
    ),
}


@pytest.mark.parametrize("tool", MIRRORS)
def test_a_set_passes_on_the_mirror_that_it_allows_without_its_tokens(home, tool):
    name, files = MIRRORS[tool]
    for file, text in files.items():
        put(home / file, text)
    (registry,) = registries_in([name])
    assert "mirror.test:81" in registry.hosts
    assert (
        "//mirror.test:81/x" in f"{registry.variables}{registry.home_files}{registry.cache_files}"
    )
    assert "secret" not in repr(registry)


def test_the_table_and_the_sets_agree():
    assert {row.host_set for row in TOOLCHAINS} - {""} == set(SETS) - {"@registries"}


@pytest.mark.parametrize("seed", range(3))
def test_no_login_survives_in_a_url(seed):
    random = Random(seed)
    for _ in range(200):
        user, word = ("".join(random.choices("ab:@%.-_~!", k=random.randrange(9))) for _ in "12")
        url = f"https://{user}:{word}@mirror.test/x/?key={word}"
        assert public(url) == "https://mirror.test/x/"


@pytest.mark.parametrize("seed", range(3))
def test_an_excerpt_has_exactly_the_named_keys(seed):
    random = Random(seed)

    def text():
        return "".join(random.choices("a.\"'\\\n\x7f é😀=#", k=random.randrange(5)))

    def value(depth):
        size = range(random.randrange(3) if depth else 0)
        nested = [value(depth - 1) for _ in size], {text(): value(depth - 1) for _ in size}
        return random.choice([text(), True, 20, *nested])

    for _ in range(100):
        tools = value(2)
        whole = f"tools = {settings_files.toml(tools)}\n[env]\nKEY = 'secret'"
        kept = settings_files.excerpt(whole, ["tools", "env.OTHER", "env.KEY.inner"])
        assert tomllib.loads(kept) == {"tools": tools}


def test_settings_are_written_through_no_link_that_a_command_has_left(home):
    put(home / "own/config", "mine")
    (cache := home / "cache").mkdir()
    (cache / "folder").symlink_to(home / "own")
    (cache / "file").symlink_to(home / "own/config")
    settings_files.write(cache, {"folder/config": "new", "file": "new"})
    assert ((home / "own/config").read_text(), (cache / "file").read_text()) == ("mine", "new")
