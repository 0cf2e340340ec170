"""Which commands run with tools' caches turned off. `sandbox/` tries the real tools."""

import os
from contextlib import closing

import pytest

from mesh.worker.gates import run_gates
from mesh.worker.git.worktrees.environments import Use
from mesh.worker.git.worktrees.preparation import prepare, throwaway
from mesh.worker.services import Services
from mesh.worker.shell import Shell
from tests.mesh.worker.git.projects import landed_titles, sh
from tests.mesh.worker.git.worktrees.setting_up import set_up

pytestmark = pytest.mark.full


@pytest.fixture
def repository(origin):
    return set_up(origin)


@pytest.fixture
def shell():
    with closing(Shell(60)) as opened:
        yield opened


@pytest.fixture
def replaying(tmp_path):
    """A command that passes for ever once it has passed, unless it is forced like Turborepo."""
    passed = tmp_path / "passed"
    return f'test -z "$TURBO_FORCE" -a -e {passed} || {{ grep start shared && touch {passed}; }}'


@pytest.mark.parametrize("step", ["check", "setup"])
@pytest.mark.usefixtures("repository")
def test_work_that_passes_only_from_a_cache_is_returned(worker, origin, replaying, step):
    one = worker(branch="main", **{"check": "true", step: replaying})
    for title, script in (("Good", "touch made"), ("Broken", "echo renamed > shared")):
        one.do(one.client.new(title), script)
        one.land()
    assert (landed_titles(origin), one.lander.counts["returned"]) == (["Good"], 1)


def test_a_gate_gets_no_verdict_from_a_cache(repository, replaying):
    gates = [{"name": "tests", "run": f"sh -c '{replaying}'"}]
    assert run_gates(repository.top, repository.head(), gates, []) == []
    sh(repository.top, "echo renamed > shared; git commit -qam Break")
    assert run_gates(repository.top, repository.head(), gates, []) != []


@pytest.mark.parametrize("use", Use)
def test_only_a_set_up_for_a_verdict_does_without_caches(repository, shell, use):
    with throwaway(repository, "HEAD") as worktree:
        failed = prepare(worktree, shell, 'test -z "$NX_SKIP_NX_CACHE"', use)
    assert (failed is not None) == use.gives_verdict


def test_the_users_options_stay_and_cannot_turn_a_cache_on(repository, shell, monkeypatch):
    monkeypatch.setenv("GRADLE_OPTS", "-Xmx1g")
    monkeypatch.delenv("GOFLAGS", raising=False)
    shell.services = Services(variables=("TURBO_FORCE=false", "GODEBUG=a=1"))
    command = "echo $GODEBUG $TURBO_FORCE $GRADLE_OPTS $GOFLAGS"
    first, second = (shell.run(command, repository.top).output.split() for _ in range(2))
    assert first[1:] == ["true", "-Xmx1g", "-Dorg.gradle.caching=false"]
    assert first[0].startswith("a=1,") and first[0] != second[0]


def test_gos_results_expire_only_in_a_project_of_go(repository, shell, tmp_path, monkeypatch):
    sh(tmp_path, f"mkdir bin; echo 'echo $@ >> {tmp_path}/calls' > bin/go; chmod +x bin/go")
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    for script in ("true", "mkdir -p a/b; touch a/b/go.mod; git add ."):
        sh(repository.top, script)
        assert shell.run("true", repository.top).output == ""
    assert (tmp_path / "calls").read_text() == "clean -testcache\n"


def test_jest_gets_a_temporary_folder_for_one_command(repository, shell):
    sh(repository.top, """echo '{"scripts": {"test": "jest"}}' > package.json; git add .""")
    command = 'ls "$TMPDIR"; touch "$TMPDIR/cache" && echo "$TMPDIR"'
    (folder,) = shell.run(command, repository.top).output.splitlines()
    assert not os.path.lexists(folder)


@pytest.mark.parametrize(("folder", "is_shared"), [("/shared", True), ("out", False)])
def test_cargo_builds_inside_the_worktree(repository, shell, monkeypatch, folder, is_shared):
    monkeypatch.setenv("CARGO_TARGET_DIR", folder)
    monkeypatch.setenv("CARGO_HOME", str(repository.top))
    built = shell.run("echo $CARGO_TARGET_DIR", repository.top).output.strip()
    assert built == (f"{repository.top}/target" if is_shared else folder)


@pytest.mark.parametrize(
    ("setting", "replaced"),
    [
        ('build-dir = "{cargo-cache-home}/build/{workspace-path-hash}"', ""),
        ('build-dir = "{workspace-root}/build"', ""),
        ('build-dir = "{cargo-cache-home}/build"', "build"),
        ('target-dir = "cache"', "target"),
        ('# target-dir = "/shared"', ""),
    ],
)
def test_cargo_keeps_each_folder_that_is_not_shared(
    repository, shell, monkeypatch, setting, replaced
):
    (repository.top / "config.toml").write_text(f"[build]\n{setting}\n")
    monkeypatch.setenv("CARGO_HOME", str(repository.top))
    monkeypatch.delenv("CARGO_TARGET_DIR", raising=False)
    command = "echo ${CARGO_TARGET_DIR:+target} ${CARGO_BUILD_BUILD_DIR:+build}"
    assert shell.run(command, repository.top).output.strip() == replaced
