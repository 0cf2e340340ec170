"""
Record the samples of the latest release in `release.py`, using that release's own code.

Run this once per release, never to make a test pass. The namespaces keep the recording machine's
paths, host name and addresses out of the samples:

    unshare -rmnupf --mount-proc sh -c 'mount -t tmpfs none /srv && ip link set lo up &&
        hostname laptop && python -m tests.released.record'

The keys, token and passphrase in the samples belong to a throwaway mesh.
"""

import contextlib
import json
import os
import shlex
import shutil
import sqlite3
import subprocess
import tarfile
import time
from functools import partial
from pathlib import Path

from tests.cli.machine import LOOPBACK_ONLY, RUN_S_MAX
from tests.released.home import HERE, IMPORTED, archived_file
from tests.released.release import LATEST, ReleasedMachine, release_python
from tests.released.sample import AGENTS, RECORDED_IN, write_launchers

SAMPLES = HERE / LATEST
HOME = RECORDED_IN / "home"
PROJECT = RECORDED_IN / "project"
run_python = partial(release_python, release=LATEST)

# In these scripts, `NAME = command` makes the id in the result available as `{NAME}`.
TREE = """
kind add recipe --field servings:int --field taste=sweet,sour --status draft,tested
shop = create Shop --kind project
swarm = create Builders --kind swarm --set region=eu
soup = create 'Soupe gratinée 洋葱汤' --kind recipe --set servings=4 --set taste=sweet
move {soup} --under {shop}
obsolete = create Obsolete
archive {obsolete}
view save urgent --where 'priority <= high' --sort title
import beads beads.jsonl
import list list.md
import list list.csv
import claude-flow hive.db
"""
TASKS = """
design = create Design --under {shop} -p high --key design --set labels=docs,ui
build = create Build --under {shop} --after {design} --due 2040-01-01T12:00:00Z
ship = create Ship --under {shop} --after {build}
flaky = create Flaky --under {swarm}
later = create Later --under {swarm}
claim {design} --session designer
done {design} --result 'Two columns' --session designer
claim {build} --session builder
progress {build} 40 --note 'Header done' --session builder
comment {build} 'Use the new logo'
assign {ship} reviewer
dep add {ship} {flaky}
dep waive {ship} {flaky}
claim {flaky} --session tester
fail {flaky} --reason 'Timed out' --session tester
claim {later} --session tester
release {later} --later 30d --note 'Needs data' --session tester
review = create Review --under {swarm}
claim {review} --session designer
handoff {review} --to tester --note 'Check the footer' --session designer
voters add laptop
levels set project.live consensus
update {shop} --set live=1.0
deploy = create Deploy --under {shop} --exclusive
claim {deploy} --session deployer
"""
MEMORY_AND_POLICY = """
decide 'Which store?' --choice SQLite --why 'One file' --rejected 'Redis: needs a server'
remember 'Staging is off at night'
error add 'error[E0308]: mismatched types' --fix 'Parse the text first'
tell builder 'The logo is blue' --session designer
trigger add cron '0 9 1 1 *' --zone UTC --create 'Annual review' --name annual
trigger add event 'labels = broken' --create 'Fix {{title}}' --name repair
trigger add deadline 24h --notify assignees --text 'Due soon' --name due
idle = trigger add idle 4h --notify all --text 'No activity' --name idle
trigger pause {idle}
escalation set designer @lead --every 2h
escalate {flaky} --reason 'Fails repeatedly'
membrane set {swarm} --pass 'task.*' --pass 'build.*' --rename build.done=release.ready
emit build.done --about {swarm}
gated = create Gated --kind project
gate add tests --run true --on {gated}
checked = create Checked --under {gated}
claim {checked} --session author
done {checked} --result Passed --session author
check = ready --claim --skills validate --under {gated} --session validator
gate check {check} --session validator
delivered = create Delivered --under {gated}
claim {delivered} --session author
done {delivered} --result 'Ready for review' --session author
plan add Layout --phase 'design: docs/**' --phase 'build: src/**'
plan phase build
role worker --model small
config set programs /bin/sleep
config set alerts file:/srv/sample/alerts
spawn --name sleeper --restart always -- /bin/sleep 600
"""
OVERSIGHT = """
office = create Office --kind project
budget set {office} --cost 5 --tokens 100000 --runs 20 --per total
file keep {office} 90d
attach {design} list.md --pin --meta source=wiki
asked = create Asked --under {office}
claim {asked} --session bot
usage record {asked} --cost 1.25 --input-tokens 900 --output-tokens 80 --model small --session bot
ask {asked} 'Are guests allowed?' --session bot
answered = create Answered --under {office}
claim {answered} --session bot
ask {answered} 'Which colour?' --session bot
answer {answered} Blue
leaked = create Leaked --under {office} --description 'The key is hunter2-hunter2'
redact {leaked} hunter2-hunter2
update {leaked} --description 'The key was rotated'
waiting = create Waiting --under {office}
gate add read --human --on {office} --where 'title = Waiting'
claim {waiting} --session bot
done {waiting} --result 'Please read' --session bot
paused = create Paused --kind project
create Held --under {paused}
pause {paused}
plan add Steps --phase 'draft: docs/**' --phase 'final: src/**' --auto --on {paused}
restrict intern --role worker
steal --allow {swarm}
old = create Old --under {office}
close {old}
"""
#: The worker's command. It commits a file that is named after its task.
AGENT = 'echo working; echo done > "$MESH_TASK_TITLE"; git add .; git commit -qm "$MESH_TASK_TITLE"'
#: More entries than the 1,024 that stay unpacked, and a SQLite task file.
LIBRARY_CALLS = """
import mesh
with mesh.connect(home="/srv/sample/home", session="counter") as session:
    task = session.create("Counted")
    for number in range(1400):
        session.update(task, set={"description": str(number)})
with mesh.connect("sqlite:/srv/sample/tasks.db", session="builder") as session:
    project = session.create("Book", kind="project", key="book")
    outline = session.create("Outline", under=project, set={"labels": ["docs"]})
    draft = session.create("Draft", under=project, after=[outline], priority=1)
    session.create("Print", under=project, after=[draft])
    session.claim(outline)
    session.done(outline, result="Three parts")
    session.claim(draft)
    session.progress(draft, 40)
    session.update(draft, add={"comments": "Keep it short"})
"""
#: Both service managers, and both ways in which a service file starts the program.
SERVICE_FILES = """
import sys
from pathlib import Path
from cli.daemon.service_files import service_of
root = Path("/srv/sample")
sys.executable = str(root / "bin/python")
for platform, name, program in ("linux", "mesh.service", "mesh"), ("darwin", "mesh.plist", ""):
    sys.argv[0] = str(root / "bin" / program)
    (root / name).write_text(service_of(root / "home", is_system=False, platform=platform).text)
"""
ANSWERS = """
import json, pathlib, runpy, sys, time
from mesh.api.offline import perform
sample = runpy.run_path(sys.argv[1])
facts = json.loads(pathlib.Path("/srv/sample/facts.json").read_text())
time.time_ns = lambda: facts["now_ms"] * 1_000_000
answers = sample["read_home"](perform, pathlib.Path("/srv/sample/home"), facts["ids"])
print(json.dumps({"home": answers, "tasks": sample["read_task_file"]("/srv/sample/tasks.db")}))
"""


def _run_script(machine, script, ids):
    for line in script.strip().splitlines():
        print(line, flush=True)
        words = [word.format(**ids) for word in shlex.split(line)]
        if words[1] == "=":
            ids[words[0]] = machine.ok(*words[2:])["id"]
        else:
            run = machine.run(*words)
            assert run.returncode == 0, run


def _write_import_sources():
    Path("beads.jsonl").write_text("".join(json.dumps(line) + "\n" for line in IMPORTED))
    Path("list.md").write_text("- [x] Rent a van\n- [ ] Pack\n  - [ ] Books\n")
    Path("list.csv").write_text("title,priority\nPaint,low\n")
    with contextlib.closing(sqlite3.connect("hive.db")) as database:
        database.executescript("""
            CREATE TABLE swarms (id, name, objective, status, queen_type);
            CREATE TABLE agents (id, swarm_id, name, type, role, status);
            CREATE TABLE tasks (id, swarm_id, agent_id, description, status, priority, result);
            INSERT INTO swarms VALUES ('s1', 'Lamp', 'Build a lamp', 'active', 'strategic');
            INSERT INTO tasks VALUES ('t1', 's1', NULL, 'Wire it', 'pending', 5, NULL);
        """)


def _git(folder, *arguments):
    subprocess.run(["git", "-C", folder, *arguments], check=True, capture_output=True)


def _land_work(laptop, ids):
    """Land a task through a remote and one through the mesh, and fail the check of a third."""
    _git(".", "init", "--bare", "--template=", "-b", "main", "origin.git")
    for name, title, via in ("site", "landed", "origin"), ("tool", "bundled", "mesh"):
        folder = RECORDED_IN / name
        _git(".", "init", "--template=", "-b", "main", name)
        _git(folder, "config", "user.name", "test")
        _git(folder, "config", "user.email", "test@example.com")
        _git(folder, "commit", "--allow-empty", "-m", f"Begin the {name}")
        ids[name] = laptop.ok("create", name, "--kind", "project")["id"]
        ids[title] = laptop.ok("create", title, "--under", ids[name])["id"]
        if via == "origin":
            _git(folder, "remote", "add", "origin", RECORDED_IN / "origin.git")
            _git(folder, "push", "origin", "main")
            _run_script(laptop, "broken = create broken --under {site} --set max_retries=0", ids)
        laptop.ok("link", ids[name], cwd=folder)
        landing = ("--land", "main", "--via", via, "--check", "echo checking; test ! -e broken")
        run = laptop.run("work", "--until-empty", *landing, "--", "sh", "-c", AGENT, cwd=folder)
        if via == "mesh":
            run = laptop.run("land", *landing[1:], "--until-empty", cwd=folder)
        assert laptop.ok("show", ids[title])["status"] == "completed", run


def _wait_for_logs(laptop, ids):
    """Attempt logs are attached in the background, once the mesh has a second member."""
    deadline = time.monotonic() + RUN_S_MAX
    for name in ("landed", "broken", "bundled"):
        while "attempt-1.log" not in laptop.run("file", "list", ids[name]).stdout:
            assert time.monotonic() < deadline
            time.sleep(0.5)


def _add_members(laptop, ids):
    """Add members that advertise no address, so that the sample never dials anything."""
    for name in ("server", "stolen", "retired"):
        member = ReleasedMachine(RECORDED_IN.parent / name, LATEST)
        ticket = laptop.ok("invite")["tickets"][0]
        try:
            member.ok("join", ticket, "--name", name, "--advertise", "none", *LOOPBACK_ONLY)
            ids[name] = member.ok("create", f"From {name}")["id"]
            member.ok("sync", "--wait")
            if name == "retired":
                member.ok("leave", "--yes")
        finally:
            member.run("down")
    script = """
        grant server {shop} --role coordinator
        revoke stolen --since 1h --reason Lost --yes
        adopt stolen --yes
    """
    _run_script(laptop, script, ids)


def _write_home():
    laptop, ids = ReleasedMachine(HOME, LATEST), {}
    founded = laptop.ok("init", "--name", "acme", "--node-name", "laptop", "--region", "eu")
    try:
        laptop.ok("up", *LOOPBACK_ONLY, "--http", "127.0.0.1:0")
        _run_script(laptop, TREE, ids)
        Path("passphrase").write_text("sample passphrase\n")
        laptop.ok("backup", "encrypted.backup", "--passphrase-file", "passphrase")
        facts = {"encrypted.backup": laptop.ok("status")["state_hash"]}
        _run_script(laptop, TASKS, ids)
        _land_work(laptop, ids)
        _run_script(laptop, OVERSIGHT, ids)
        _run_script(laptop, MEMORY_AND_POLICY, ids)
        _add_members(laptop, ids)
        _wait_for_logs(laptop, ids)
        run_python("-c", LIBRARY_CALLS)
        facts["token"] = laptop.ok("token", "create", "--name", "dashboard")["token"]
        facts["ticket"] = laptop.ok("invite", "--no-address", "--ttl", "1d")["tickets"][0]
    finally:
        laptop.ok("down")
    laptop.ok("backup", "plain.backup")
    facts["plain.backup"] = laptop.ok("status")["state_hash"]
    subprocess.run(["git", "init", "--quiet", "--template=", PROJECT], check=True)
    for agent in AGENTS:
        laptop.ok("setup", agent, "--mcp", cwd=PROJECT)
    laptop.ok("install-hooks", "--", "test", "!", "-e", "broken", cwd=PROJECT)
    return facts | {"ids": ids, "recovery_code": founded["recovery_code"]}


def main():
    PROJECT.mkdir(parents=True)
    SAMPLES.mkdir(exist_ok=True)
    os.chdir(RECORDED_IN)
    # The home stores the environment of the processes that it supervises.
    os.environ.clear()
    os.environ.update(PATH=f"{RECORDED_IN}/bin:{os.defpath}", HOME=str(RECORDED_IN), TZ="UTC")
    write_launchers(RECORDED_IN / "bin")
    _write_import_sources()
    facts = _write_home() | {"now_ms": time.time_ns() // 1_000_000}
    Path("facts.json").write_text(json.dumps(facts, indent=1))
    run_python("-c", SERVICE_FILES)
    shutil.rmtree("bin")
    with tarfile.open(SAMPLES / "sample.tar.xz", "w:xz") as archive:
        archive.add(RECORDED_IN, ".", filter=archived_file)
    answers = json.loads(run_python("-c", ANSWERS, SAMPLES.parent / "queries.py"))
    for name, results in answers.items():
        lines = [f"{json.dumps(query)}: {json.dumps(result)}" for query, result in results.items()]
        (SAMPLES / f"{name}.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")
    (SAMPLES / "surface.json").write_text(run_python(SAMPLES.parent / "surface.py"))


if __name__ == "__main__":
    main()
