"""A repository on each kind of forge, with the same methods for what people do there."""

from __future__ import annotations

from contextlib import closing

import pytest

from mesh.observe import masking
from mesh.worker.forge import github
from mesh.worker.forge.discovery import TOKEN_VARIABLES, Location, connect
from mesh.worker.git.remotes import server_link
from mesh.worker.queue import schedule
from mesh.worker.shell import Shell
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.mesh.worker.forge.front import serving
from tests.mesh.worker.forge.gitea_server import GiteaSite, running_gitea
from tests.mesh.worker.forge.github_stand_in import GitHubSite
from tests.mesh.worker.forge.openapi import description
from tests.mesh.worker.forge.team import Team
from tests.mesh.worker.git.projects import ENVIRONMENT, make_origin, running_nodes, sh


@pytest.fixture(autouse=True)
def _isolated(monkeypatch, tmp_path):
    for name, value in {**ENVIRONMENT, "no_proxy": "127.0.0.1"}.items():
        monkeypatch.setenv(name, value)
    for name in TOKEN_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(github, "WRITE_GAP_S", 0.0)
    monkeypatch.setattr(masking, "WITHHELD", {})
    monkeypatch.setattr(schedule, "RETRY_S", 0.0)
    monkeypatch.setattr(server_link, "RETRY_S", 0.0)
    monkeypatch.setattr(server_link, "RETRY_FACTOR", 0)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


@pytest.fixture(scope="session")
def gitea_server():
    with running_gitea() as server:
        yield server


@pytest.fixture
def gitea(gitea_server):
    with serving(gitea_server.forward) as front:
        yield GiteaSite.create(gitea_server, front)


@pytest.fixture
def stand_in(tmp_path):
    description()
    site = GitHubSite(make_origin(tmp_path))
    # The stand-in reads branches from their files.
    sh(site.bare, "tip=$(git rev-parse main); rm packed-refs; git update-ref refs/heads/main $tip")
    with serving(site.handle) as site.front, serving(site.serve_log) as site.logs:
        yield site


@pytest.fixture(params=["gitea", "stand_in"])
def site(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def forge(site):
    return connect(Location.parse(site.url), {site.variable: site.token()})


@pytest.fixture
def machine(tmp_path):
    machine = Machine(tmp_path / "home")
    try:
        machine.ok("init", "--name", "acme")
        machine.ok("up", *LOOPBACK_ONLY)
        yield machine
    finally:
        machine.end()


@pytest.fixture
def team_at(tmp_path):
    with running_nodes(tmp_path / "homes") as nodes, closing(Shell(60)) as shell:
        yield lambda site: Team(site, nodes, tmp_path, shell)


@pytest.fixture
def team(team_at, stand_in):
    return team_at(stand_in)
