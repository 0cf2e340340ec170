"""Applications in a clone that `mesh setup` has made, confined, with real servers."""

import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import time
from contextlib import suppress
from pathlib import Path

import pytest

from mesh.core.errors import Unavailable
from mesh.observe.process_tree import ProcessTree
from mesh.observe.processes import identity
from mesh.worker.project.file import PATH, parse
from mesh.worker.services import Services
from tests import manual
from tests.cli.commands.clones import CUSTOM, PUSH, accepted, failures, set_up
from tests.cli.machine import ROOT
from tests.mesh.worker.git.projects import landed_titles
from tests.mesh.worker.sandbox.site import MARKS

pytestmark = MARKS

GUIDE = manual.page("guides/test-with-a-database.md")
RECIPES = "".join(re.findall(r"(?s)<<'END'\n(.*?)END\n", GUIDE))
needs_servers = pytest.mark.skipif(
    not all(map(shutil.which, ("pg_ctlcluster", "redis-server", "curl", "chromium"))),
    reason="needs PostgreSQL, Redis, curl and Chromium",
)
#: Its first migration is wrong. Each run needs a database that no other has touched.
MIGRATOR = """
case $(cat) in
"You are reviewing"*) make -s test && echo APPROVE: ok; exit;;
*"start command exited"*money_*) sed -i s/money_/int/ schema.sql;;
*) make -s test && echo 'alter table orders add total money_;' >> schema.sql;;
esac
echo DONE: ok
"""


@pytest.fixture
def shop(site, monkeypatch):
    monkeypatch.setattr("tests.cli.machine.RUN_S_MAX", 240)
    site.start_node()
    return site


def commit(site, texts):
    for name, text in texts.items():
        (site.clone / name).parent.mkdir(parents=True, exist_ok=True)
        (site.clone / name).write_text(text)
    site.sh(PUSH)


@needs_servers
def test_the_guide_runs_and_a_bad_migration_returns_to_its_agent(shop):
    commit(shop, {"Makefile": 'test:\n\tpsql "$$DATABASE_URL" -qc "create table once ()"\n'})
    code, data = set_up(shop.machine, shop.clone, *CUSTOM[:-1], MIGRATOR)
    assert (code, "localhost:5432" in failures(data["trial"])["check"]) == (1, True)
    mesh = (
        f'mesh() {{ PYTHONPATH={ROOT} {sys.executable} -m cli --home {shop.machine.home} "$@"; }}'
    )
    outputs = []
    for kind, block in re.findall(r"(?ms)^```(sh|toml)\n(.*?)^```", GUIDE):
        if kind == "toml":
            file = shop.clone / PATH
            file.write_text(file.read_text().replace("[sandbox]", f"{block}\n[sandbox]"))
            continue
        script = block.replace("setup", "setup --yes").replace("jobs 3", "jobs 3 --until-empty")
        outputs += shop.sh(f"{mesh}\n{script}").splitlines()
    assert {"0", "<title>Directory listing for /</title>"} <= set(outputs)
    assert landed_titles(shop.origin) == ["Add a total to each order"]
    assert "total int" in shop.sh("git show main:schema.sql", shop.origin)


@needs_servers
@pytest.mark.parametrize("is_confined", [False, True])
def test_the_servers_of_an_ordinary_user_end_with_a_killed_worker(site, is_confined):
    nobody = {"user": 65_534, "group": 65_534, "extra_groups": []}
    # The links to the tests' own Python may be in root's home.
    python = Path(sys.executable).resolve()
    probe = f"test -r {ROOT}/mesh && bwrap --unshare-all --ro-bind / / {python} -V"
    if subprocess.call(probe, shell=True, **nobody):
        pytest.skip("needs a checkout and a bubblewrap that other users can use")
    start = RECIPES + "redis-server --port 0 --unixsocket $TMPDIR/r --pidfile '' --daemonize yes"
    script = f"""
    git init -qb main shop; cd shop; touch schema.sql; git add .; git commit -qm start
    git config mesh.via mesh; git config mesh.target main; git config mesh.sandbox {is_confined}
    git config mesh.start "$0"
    git config mesh.env 'DATABASE_URL=postgresql://shop@localhost:$MESH_PORT/postgres'
    exec {python} -m cli sandbox --as-check -- sh -c 'echo ready; sleep 600'
    """
    with tempfile.TemporaryDirectory() as home:
        Path(home).chmod(0o777)
        variables = {**os.environ, "HOME": home, "PATH": "/usr/bin:/bin"}
        variables["PYTHONPATH"] = f"{ROOT}:{sysconfig.get_path('purelib')}"
        with subprocess.Popen(
            ["sh", "-ec", script, start], cwd=home, env=variables, stdout=subprocess.PIPE, **nobody
        ) as worker:
            try:
                assert worker.stdout.readline() == b"ready\n"
                servers = _descendants(worker.pid)
                assert {"postgres", "redis-server"} <= {*map(_name, servers)}
            finally:
                worker.kill()
        while any(map(_name, servers)):
            time.sleep(0.1)


def _descendants(pid):
    return ProcessTree("", known=frozenset({identity(pid)})).members()


def _name(pid):
    with suppress(OSError):
        name, state = re.findall(r"\((.*)\) (\w)", Path(f"/proc/{pid}/stat").read_text())[0]
        return name if state != "Z" else None
    return None


def test_the_trial_drops_a_failing_step_and_a_draft_closes_the_gap(shop):
    steps = "[{run: make lint}, {run: make typecheck}, {run: make test}]"
    rules = "test:\n\t@pwd | grep -v '/[.]'\nlint:\n\t@echo linted\ntypecheck:\n\tfalse\n"
    workflow = f"on: push\njobs: {{ci: {{steps: {steps}}}}}"
    commit(shop, {"Makefile": rules, ".github/workflows/a.yml": workflow, "a.c": "1", "test/a": ""})
    drafter = (
        f"test ! -e {shop.clone}/a.c || exit; grep -q 'tset does not exist' && c='grep 1 a.c'; "
        r"""printf '```toml\ncheck = "%s"\ncopy = ["a"]\n```\n' "${c:-make tset}" """
    )
    run = shop.machine.run("setup", "--yes", *CUSTOM[:-1], drafter, cwd=shop.clone)
    values = parse((shop.clone / PATH).read_bytes())
    assert (run.returncode, values["check"]) == (0, "make test && make lint"), run
    assert values["tests"] == ("test/**",)
    for text in ("| linted", "`make typecheck` (a.yml) is left out", "passes with an empty a.c"):
        assert text in run.stderr
    shop.sh(f"sed -i '1i # Ours' {PATH}; {PUSH}")
    run = shop.machine.run("setup", "--yes", "--draft", cwd=shop.clone)
    assert (run.returncode, "passes with an empty" in run.stderr) == (0, False), run
    text = (shop.clone / PATH).read_text()
    assert parse(text) == accepted(shop.clone) == {**values, "check": "grep 1 a.c"}
    assert text.startswith("# Ours")


def test_the_trial_and_the_worker_name_what_differs_from_the_checkout(shop):
    step = "{uses: actions/setup-python, with: {python-version: 2.7}}"
    workflow = f"on: push\njobs: {{ci: {{steps: [{step}]}}}}"
    settings = 'target = "mian"\nstart = "cat key.cache"\ncheck = "true"\n[sandbox]'
    commit(shop, {PATH: settings, ".github/workflows/a.yml": workflow, "key.cache": ""})
    shop.sh("git config mesh.copy gone; git config mesh.allowHost localhost:5432")
    run = shop.machine.run("setup", "--yes", *CUSTOM, cwd=shop.clone)
    assert "mesh.copy key.cache" in run.stdout
    assert all(text in run.stderr for text in ("python 2.7", "mian does not exist", "'gone'"))
    task = shop.machine.ok("create", "Good", "--set", "max_retries=0", cwd=shop.clone)["id"]
    command = (sys.executable, "-m", "cli", "--home", shop.machine.home, "work", "--jobs", "2")
    streams = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    variables = {**os.environ, "PYTHONPATH": str(ROOT)}
    with subprocess.Popen(command, cwd=shop.clone, env=variables, **streams) as worker:
        try:
            for text in ("localhost:5432", "start command exited"):
                assert any(text in line for line in worker.stdout)
        finally:
            worker.terminate()
    assert shop.machine.ok("show", task)["stage"] in {"ready", "waiting"}


@pytest.mark.parametrize("tool", ["bubblewrap", "srt"])
def test_programs_start_as_their_installers_link_them(site, tool):
    programs = {"agent": "share/agent/versions/1.0", "tool": "share/pipx/venvs/tool/bin/tool"}
    for name, path in programs.items():
        made = f"mkdir -p bin {Path(path).parent}; printf '#!/bin/sh\necho {name}' > {path}"
        site.sh(
            f"mkdir -p ~/.local; cd ~/.local; {made}; chmod +x {path}; ln -s $PWD/{path} bin/{name}"
        )
    os.environ["PATH"] = f"{site.home}/.local/bin:{os.environ['PATH']}"
    site.sh("touch pnpm-lock.yaml")
    site.use(tool)
    shell, folder = site.confine(), site.worktree()
    shell.services = Services("agent > $TMPDIR/said; mkdir $npm_config_store_dir", ("A=1",))
    assert shell.run("cat $TMPDIR/said; tool", folder, starts=True).output == "agent\ntool\n"
    assert shell.run([f"{site.home}/.local/bin/agent"], folder).output == "agent\n"
    assert shell.run("test -d $npm_config_store_dir && echo $A", folder).output == "1\n"


@pytest.mark.parametrize("tool", ["bubblewrap", "srt"])
@pytest.mark.parametrize("is_stopped", [False, True])
def test_a_confined_service_gets_the_time_to_shut_down(site, tool, is_stopped):
    site.use(tool)
    shell, folder = site.confine(), site.worktree()
    ending = 'trap "" TERM; sleep 0.5; rm server.pid; exit'
    server = f"(trap '{ending}' TERM; touch server.pid; while :; do sleep 1; done) &"
    shell.services = Services(f"{server} until test -e server.pid; do sleep 0.1; done")
    if is_stopped:
        shell.listener = lambda _: shell.stopping.set()
        with pytest.raises(Unavailable):
            shell.run("ls server.pid; sleep 600", folder, starts=True)
    else:
        run = shell.run("ls server.pid; exit 3", folder, starts=True)
        assert (run.code, run.output) == (3, "server.pid\n")
    assert not (folder / "server.pid").exists()
