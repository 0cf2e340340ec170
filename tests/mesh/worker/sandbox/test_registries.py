"""The sets of registries come from the installed package managers. Nothing here connects."""

import pytest

from mesh.core.errors import Precondition
from mesh.worker.sandbox.hosts import Host, parse_rules
from mesh.worker.sandbox.registries import hosts_of


def test_npm_names_its_registry_from_outside_the_repository(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    with pytest.raises(Precondition, match="@npm"):
        parse_rules(["@npm"])
    (tmp_path / "npm").write_text(
        '#!/bin/sh\n[ "$PWD" = / ] && echo https://u:p@mirror.test:81/x/\n'
    )
    (tmp_path / "npm").chmod(0o755)
    assert parse_rules(["@npm"]) == (Host("mirror.test", 81),)
    assert Host("mirror.test", 81) in parse_rules(["@registries"])


def test_pip_names_its_index_and_its_file_host():
    index = pytest.importorskip("pip._internal.models.index").PyPI
    assert hosts_of("@pypi") == (index.netloc, index.file_storage_domain)
