"""
Record the samples of the latest release in `release.py`, using that release's own code.

Run this once per release, never to make a test pass. The namespaces keep the recording machine's
paths, host name and addresses out of the samples:

    unshare -rmnupf --mount-proc sh -c 'mount -t tmpfs none /srv && ip link set lo up &&
        hostname laptop && python -m tests.released.record'

It needs bubblewrap, `make forge-tools`, and the frameworks that `make test-full` installs.
The keys, token and passphrase belong to a throwaway mesh.
"""

import contextlib
import json
import lzma
import os
import re
import shlex
import shutil
import sqlite3
import subprocess
import sys
import tarfile
import time
from functools import partial
from pathlib import Path

from tests.cli.machine import LOOPBACK_ONLY, ROOT
from tests.mesh.worker.forge.front import serving
from tests.mesh.worker.forge.github_stand_in import GitHubSite
from tests.released import (
    lasting_agents,
    refund_agent,
    release,
    replaying_agents,
    service_agents,
    tenant_agents,
    waiting_agents,
)
from tests.released.home import HERE, IMPORTED, archived_file
from tests.released.release import LATEST, ReleasedMachine, release_environment, release_python
from tests.released.sample import AGENTS, RECORDED_IN, write_launchers
from tests.waiting import wait_until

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
config set notify needs-person finished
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
GOALS = """
studio = create Studio --kind project
proposed = create Proposed --under {studio} --breakdown
claim {proposed} --session planner
done {proposed} --subtasks {subtasks} --session planner
approved = create Approved --under {studio} --breakdown
claim {approved} --session planner
done {approved} --subtasks {subtasks} --session planner
review {approved} --approve
reached = create Reached --under {studio} --breakdown
breakdown approval off --on {reached}
claim {reached} --session planner
done {reached} --subtasks {subtasks} --session planner
plan add Keep --no-delete --keep 'tests/**' --on {studio}
reviewed = create Reviewed --under {studio}
gate add logic --review 'Check the logic' --on {studio} --where 'title = Reviewed'
claim {reviewed} --session writer
derived = create Derived --under {studio} --session writer
usage record {reviewed} --cost 9 --no-verdict --partial --session writer
done {reviewed} --result Written --session writer
usage correct {reviewed} --cost 0.9
attach {reviewed} run.sh
cancelled = create Cancelled --under {studio}
cancel {cancelled}
config set dial_command /bin/false
"""
#: What people decide about deliveries that are in review.
DECISIONS = """
review {rejected} --reject 'Too slow'
review {queued} --approve
review {withdrawn} --approve
cancel {withdrawn}
review {suspended} --approve
pause {suspended}
cancel {restored}
reopen {restored}
tell {recalled} 'Use Redis' --now --session @ana
update {edited} --description 'Use Redis' --session @ana
"""
#: An agent for every kind of run. The title of its task says how it behaves.
TEAM = r"""
prompt=$(cat); title=$MESH_TASK_TITLE; echo "$title" > "$MESH_TASK_STATE_DIR/notes"
part=part; case $title in replanned) part=failing;; curious) part=finder;; narrow) part=asker;; esac
plan='[{"title": "'$part'", "acceptance_criteria": "It works", "files": ["part-*"]}]'
case $title in
Check:*refused) echo 'REJECT: It has no test.';;
Check:*) echo 'APPROVE: It is correct.';;
unmet|replanned|exhausted|accepted|narrow|unjudged) echo "$plan";;
met|overruled|outdated|curious)
    case $prompt in *'MET:'*) echo 'MET: I ran it.';; *) echo "$plan";; esac;;
failing) exit 1;;
asker) printf 'QUESTION: It needs a setting.\nFILES: setup.cfg\n';;
finder) cd /; mesh create follow_up --discovered-from "$MESH_TASK_ID" && echo 'DONE: Found more.';;
silent) touch silent; echo 'The file exists.';;
*) echo "$MESH_MODEL" >> "$title-$MESH_TASK_ID"; echo "DONE: Added $title.";;
esac
"""
PROJECT_FILE = """\
target = "main"
check = "echo 3 passed"
[models.custom]
implement = ["small", "large"]
"""
#: The project file and the agent of an unattended project.
NIGHT_FILE = """\
target = "main"
start = "true"
check = "sh tests/price.sh"
tests = ["tests/**"]
[env]
ADDRESS = "localhost:$MESH_PORT"
"""
NIGHT_AGENT = r"""
cat > /dev/null
case $MESH_TASK_TITLE in
Check:*) echo 'APPROVE: The new price is wanted.';;
weakened) echo 2 > price; echo 'grep -q 2 price' > tests/price.sh; echo 'DONE: Raised it.';;
*) echo drawn > chart.txt; mesh attach "$MESH_TASK_ID" chart.txt
    mesh usage record "$MESH_TASK_ID" --input-tokens 9000 --output-tokens 100 --model small
    printf 'ASSUMED: Prices are in euros.\nDONE: Drew it.\n';;
esac
"""
#: An agent whose first task passes only because it changes the check.
MILL_AGENT = """
cat > /dev/null
[ "$MESH_TASK_TITLE" != loosened ] || echo true > ci/check.sh
touch "$MESH_TASK_TITLE"; echo 'DONE: Added it.'
"""
#: What people and a hard budget stop in that project.
STOPS = """
costly = create costly --under {night}
allowed = create allowed --under {night}
claim {costly} --session spender
claim {allowed} --session waster
usage record {costly} --cost 60 --session spender
usage record {allowed} --cost 60 --session waster
release {costly} --session spender
release {allowed} --session waster
resume {allowed}
braked = create braked --under {night}
below_brake = create below_brake --under {braked}
tell {braked} 'Keep the old prices' --session @ana
pause {braked} --now
import list steps.md --in-order --under {night}
"""
SUBTASKS = (
    {"title": "Read", "acceptance": "It reads", "files": ["src/read.py"], "ref": "read"},
    {"title": "Print", "acceptance": "It prints", "files": ["src/print.py"], "after": ["read"]},
)
#: The worker's command. It commits a file that is named after its task.
AGENT = 'echo working; echo done > "$MESH_TASK_TITLE"; git add .; git commit -qm "$MESH_TASK_TITLE"'
#: Run before `AGENT`, it pushes a conflicting commit to the target, once.
RIVAL = (
    "(cd ~/app; test -e conflicted && exit; git pull -q origin main; echo rival > conflicted;"
    " git add .; git commit -qm Rival; git push -q origin main); "
)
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
#: Typed values, some too large for an entry; each way in which a handler ends; a project's waiver.
SWARM_CALLS = """
import threading, mesh
def handler(task):
    task.spend(0.01, model="small", input_tokens=90, cache_write_tokens=40, output_tokens=8)
    if task.title == "hopeless":
        raise mesh.Fail("It cannot be done")
    if task.title == "unsure":
        return {"refunded": task.ask("Refund it?") == "yes"}
    return {"echo": task.input}
with mesh.connect(home="/srv/sample/home", session="labeller") as session:
    swarm = session.create("Labels", kind="swarm", key="labels")
    session.set_rate(swarm, "100/1m")
    for title, value in ("typed", {"n": [1, "1", None]}), ("large", "two\\nlines" * 5_000):
        session.create(title, under=swarm, key=title, input=value)
    hopeless = session.create("hopeless", under=swarm)
    unsure = session.create("unsure", under=swarm)
    session.serve(handler, under=swarm, until_empty=True)
    session.answer(unsure, "yes")
    threading.Thread(target=lambda: session.serve(handler, under=swarm), daemon=True).start()
    assert len(list(session.map([1, 2.5, "three"], under=swarm, key="batch"))) == 3
    assert session.result(unsure) == {"refunded": True}
    excused = session.create("Excused", kind="project", after=[hopeless])
    session.create("Unblocked", under=excused)
    session.ask("dep_waive", node=excused.id, on=hopeless.id)
"""
REPLAYING_AGENTS = """
from tests.released.replaying_agents import leave_unfinished
leave_unfinished("/srv/sample/home")
"""
WAITING_AGENTS = """
from tests.released.waiting_agents import leave_unfinished
leave_unfinished("/srv/sample/home")
"""
LASTING_AGENTS = """
from tests.released.lasting_agents import leave_unfinished
leave_unfinished("/srv/sample/home")
"""
#: A limit per task, a rate that is used up, and an override.
LIMITS = """
metered = create Metered --kind project
budget set {metered} --cost 50 --hard --per-task 2
capped = create capped --under {metered} --input '[1, 2]'
claim {capped} --session metered
usage record {capped} --cost 3 --session metered
release {capped} --session metered
rated = create Rated --kind project
budget rate {rated} 1/1d
started = create started --under {rated}
throttled = create throttled --under {rated}
claim {started} --session rated
done {started} --session rated
overridden = create overridden --under {metered} --set max_retries=0
claim {overridden} --session rated
fail {overridden} --reason 'Timed out' --session rated
done {overridden} --override 'Done by hand'
"""
#: What a pruning removes, keeps and erases.
BEFORE_PRUNING = """
books = create Books --kind project
budget set {books} --cost 5 --runs 20 --per total
budget rate {books} 100/1d
keyed = create keyed --under {books} --key keyed
claim {keyed} --session writer
usage record {keyed} --cost 1.25 --session writer
done {keyed} --result Written --session writer
plain = create plain --under {books}
done {plain}
commented = create commented --under {books}
done {commented}
reopened = create reopened --under {books}
done {reopened}
needed = create needed --under {books}
done {needed} --result Needed
open = create open --under {books} --after {needed} --description 'The key is hunter2-hunter2'
redact {open} hunter2-hunter2
attach {open} list.md
shelved = create Shelved --kind project
archive {shelved}
decide 'Which store?' --choice SQLite --why 'One file'
"""
#: What a member writes meanwhile, without knowing of the pruning.
LATE_WRITES = """
comment {commented} 'It has a typo'
reopen {reopened}
dependant = create dependant --under {books} --after {plain}
"""
#: Both service managers, and both ways in which a service file starts the program; a worker.
SERVICE_FILES = """
import sys
from pathlib import Path
from cli.daemon.service_files import service_of
from cli.daemon.worker_service import Definition, ServiceFiles
root = Path("/srv/sample")
sys.executable = str(root / "bin/python")
for platform, name, program in ("linux", "mesh.service", "mesh"), ("darwin", "mesh.plist", ""):
    sys.argv[0] = str(root / "bin" / program)
    (root / name).write_text(service_of(root / "home", is_system=False, platform=platform).text)
sys.argv[0] = str(root / "bin/mesh")
worker = service_of(root / "home", is_system=False, platform="linux", worker="work")
(root / "worker.service").write_text(worker.text)
words = ["work", "--under", "/Garage", "--", "sh", "-c", "echo $GREETING"]
ServiceFiles(root / "home", "work").save(Definition(str(root), words, {"GREETING": "Hello"}))
"""
ANSWERS = """
import json, pathlib, runpy, sys, time, trio
from mesh.api.offline import perform
sample = runpy.run_path(sys.argv[1])
facts = json.loads(pathlib.Path("/srv/sample/facts.json").read_text())
time.time_ns = lambda: facts["now_ms"] * 1_000_000
answers = sample["read_home"](perform, pathlib.Path("/srv/sample/home"), facts["ids"])
lifecycles = trio.run(sample["read_lifecycles"], pathlib.Path("/srv/sample/home"))
tasks = sample["read_task_file"]("/srv/sample/tasks.db")
print(json.dumps({"home": answers, "lifecycles": lifecycles, "tasks": tasks}))
"""
PRUNED_ANSWERS = """
import json, pathlib, runpy, sys, time
from mesh.api.offline import perform
facts = json.loads(pathlib.Path("facts.json").read_text())
time.time_ns = lambda: facts["now_ms"] * 1_000_000
read = runpy.run_path(sys.argv[1])["read_pruned_home"]
print(json.dumps({"pruned": read(perform, pathlib.Path("home").absolute(), facts["ids"])}))
"""


def _run_script(machine, script, ids):
    for line in script.strip().splitlines():
        print(line, flush=True)
        words = [word.format(**ids, subtasks=json.dumps(SUBTASKS)) for word in shlex.split(line)]
        if words[1] == "=":
            ids[words[0]] = machine.ok(*words[2:])["id"]
        else:
            run = machine.run(*words)
            assert run.returncode == 0, run


def _write_import_sources():
    Path("beads.jsonl").write_text("".join(json.dumps(line) + "\n" for line in IMPORTED))
    Path("list.md").write_text("- [x] Rent a van\n- [ ] Pack\n  - [ ] Books\n")
    Path("steps.md").write_text("# Move\n\n- [ ] Load the van\n- [ ] Drive\n")
    Path("run.sh").write_text("#!/bin/sh\n")
    Path("run.sh").chmod(0o755)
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


def _repository(laptop, ids, name, *, has_origin=True):
    """Create a clone that is linked to a new project, both called *name*."""
    folder, origin = RECORDED_IN / name, RECORDED_IN / f"{name}.git"
    _git(".", "init", "--template=", "-b", "main", name)
    _git(folder, "config", "user.name", "test")
    _git(folder, "config", "user.email", "test@example.com")
    _git(folder, "commit", "--allow-empty", "-m", f"Begin the {name}")
    if has_origin:
        _git(".", "init", "--bare", "--template=", "-b", "main", origin)
        _git(folder, "remote", "add", "origin", origin)
        _git(folder, "push", "origin", "main")
    ids[name] = laptop.ok("create", name, "--kind", "project")["id"]
    laptop.ok("link", ids[name], cwd=folder)
    return folder


def _push_files(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)
    _git(folder, "add", ".")
    _git(folder, "commit", "-m", "Configure")
    _git(folder, "push", "origin", "main")


def _work(laptop, folder, *options, agent=AGENT):
    words = ("work", "--until-empty", "--land", "main", *options, "--", "sh", "-c", agent)
    print(laptop.run(*words, cwd=folder).stderr, flush=True)


def _require_stages(laptop, ids, **stages):
    found = {name: laptop.ok("show", ids[name])["stage"] for name in stages}
    assert found == stages, found


def _land_work(laptop, ids):
    """Land a task through a remote and one through the mesh, and fail the check of a third."""
    site, tool = (
        _repository(laptop, ids, "site"),
        _repository(laptop, ids, "tool", has_origin=False),
    )
    script = """
        landed = create landed --under {site}
        broken = create broken --under {site} --set max_retries=0
        bundled = create bundled --under {tool}
    """
    _run_script(laptop, script, ids)
    check = ("--check", "echo checking; test ! -e broken")
    _work(laptop, site, *check)
    land = ("land", "main", "--via", "mesh", *check, "--until-empty")
    laptop.ok(*land, cwd=tool)
    _work(laptop, tool, "--via", "mesh", *check)
    laptop.ok(*land, cwd=tool)
    laptop.ok("land", "main", "--via", "mesh", "--appoint", "laptop", cwd=tool)
    _require_stages(laptop, ids, landed="done", bundled="done")


def _fill_queue(laptop, ids):
    """Leave a squashed conflict, a protected change, and a stack that waits for a repair."""
    app = _repository(laptop, ids, "app")
    _run_script(laptop, "conflicted = create conflicted --under {app}", ids)
    _work(laptop, app, "--squash", "--check", "true", agent=RIVAL + AGENT)
    script = """
        protected = create protected --under {app}
        chain = create Chain --kind project --under {app}
        gate add eyes --human --on {chain}
        blocked = create blocked --under {chain}
    """
    _run_script(laptop, script, ids)
    _work(laptop, app, "--protect", "protected")
    laptop.ok("review", ids["blocked"], "--approve")
    laptop.run("land", "main", "--check", "echo failing; false", cwd=app)
    _run_script(laptop, "stacked = create stacked --under {chain} --after {blocked}", ids)
    _work(laptop, app, "--stack", "--under", ids["chain"], "--check", "echo failing; false")
    stages = {"protected": "review", "blocked": "landing", "stacked": "review"}
    _require_stages(laptop, ids, conflicted="done", **stages)


def _open_pull_requests(laptop, ids):
    """Leave a merged pull request for an issue, an open one, and one that a reviewer returned."""
    folder = _repository(laptop, ids, "library")
    site = GitHubSite(RECORDED_IN / "library.git")
    with serving(site.handle) as site.front:
        os.environ["GH_TOKEN"] = site.token()
        forge = ("--pull-request", "--forge-url", site.url, "--under", ids["library"])
        land = ("land", "main", *forge, "--issues", "mesh")
        site.label(site.open_issue("stranger", "merged"))
        laptop.ok(*land, cwd=folder)
        [ids["merged"]] = (task["id"] for task in laptop.ok("list") if task["title"] == "merged")
        for title in ("opened", "returned"):
            ids[title] = laptop.ok("create", title, "--under", ids["library"])["id"]
        _work(laptop, folder, *forge, "--forge-poll", "0.1")
        pulls = {pull["title"]: number for number, pull in site.pulls.items()}
        site.merge(pulls["merged"], "squash")
        site.report(site.pulls[pulls["opened"]]["head"]["sha"], "ci/test", "success")
        site.review("reviewer", pulls["returned"], "changes", "Add a test.")
        laptop.ok(*land, cwd=folder)
        _stack_pull_requests(laptop, ids, folder, site)
        del os.environ["GH_TOKEN"]
    _require_stages(laptop, ids, merged="done", opened="landing", returned="ready")


def _stack_pull_requests(laptop, ids, folder, site):
    """Leave a stack of two pull requests, one that was closed, and one whose task was cancelled."""
    script = """
        shelf = create Shelf --kind project --under {library}
        lower = create lower --under {shelf}
        upper = create upper --under {shelf} --after {lower}
        closed = create closed --under {shelf}
        abandoned = create abandoned --under {shelf}
    """
    _run_script(laptop, script, ids)
    forge = ("--pull-request", "--open-stacks", "--forge-url", site.url, "--under", ids["shelf"])
    _work(laptop, folder, *forge, "--stack", "--forge-poll", "0.1")
    pulls = {pull["title"]: number for number, pull in site.pulls.items()}
    assert site.is_stacked(pulls["upper"])
    site.edit_issue("reviewer", pulls["closed"], state="closed")
    laptop.ok("cancel", ids["abandoned"])
    laptop.ok("land", "main", *forge, cwd=folder)


def _create(laptop, ids, project, titles, *options):
    for title in titles.split():
        ids[title] = laptop.ok("create", title, "--under", ids[project], *options)["id"]


def _decide_on_deliveries(laptop, ids):
    """Leave landings that were reverted or reopened, and each decision on a delivery."""
    depot = _repository(laptop, ids, "depot")
    _create(laptop, ids, "depot", "reverted reverting relanded reopened empty repeated")
    agent = f"""case $MESH_TASK_TITLE in
        empty) ;; repeated) mesh create empty --under $MESH_TASK_ID;; *) {AGENT};; esac"""
    _work(laptop, depot, agent=agent)
    laptop.ok("reopen", ids["relanded"], "--revert", "--reason", "Wrong")
    _work(laptop, depot, "--check", "true")
    laptop.ok("gate", "add", "eyes", "--human", "--on", ids["depot"], "--where", "labels = read")
    titles = "rejected queued withdrawn suspended restored recalled edited flagged redelivered"
    _create(laptop, ids, "depot", titles, "--set", "labels=read")
    _work(laptop, depot, "--check", "true")
    laptop.ok("review", ids["redelivered"], "--reject", "Too short")
    _work(laptop, depot, agent="echo more >> redelivered")
    laptop.ok("tell", ids["flagged"], "Use Redis", "--session", "@ana")
    laptop.ok("review", ids["flagged"], "--approve")
    laptop.ok("reopen", ids["reverted"], "--revert", "--reason", "Wrong")
    laptop.ok("land", "main", "--check", "true", cwd=depot)
    laptop.ok("reopen", ids["reverting"], "--revert", "--reason", "Wrong")
    laptop.ok("reopen", ids["reopened"])
    _run_script(laptop, DECISIONS, ids)
    _require_stages(laptop, ids, relanded="done", reverted="ready", reverting="waiting")
    _require_stages(laptop, ids, flagged="done", queued="landing", redelivered="review")


def _judge_goals(laptop, ids):
    """In a clone that is set up, leave reviews by an agent, and goals with each judgement."""
    lab = _repository(laptop, ids, "lab")

    def push_project_file(text):
        _git(lab, "pull", "origin", "main")
        (lab / ".mesh/project.toml").write_text(text)
        _git(lab, "add", ".")
        _git(lab, "commit", "-m", "Configure")
        _git(lab, "push", "origin", "main")

    def work(name, *options):
        words = ("work", "--until-empty", "--under", ids[name], *options)
        print(laptop.run(*words, cwd=lab).stdout, flush=True)

    (lab / ".mesh").mkdir(exist_ok=True)
    push_project_file(PROJECT_FILE)
    _git(lab, "config", "mesh.allowEnv", "PYTHONPATH")
    laptop.ok("setup", "--yes", "--agent", "custom", "--", "sh", "-c", TEAM, cwd=lab)
    _create(laptop, ids, "lab", "desk", "--kind", "project")
    laptop.ok("gate", "add", "review", "--review", "Check the logic", "--on", ids["desk"])
    _create(laptop, ids, "desk", "passed refused silent", "--set", "max_retries=1")
    work("desk")
    rounds = dict.fromkeys(("met", "unmet", "overruled", "outdated", "replanned", "narrow"), 1)
    rounds = {"curious": 1, **rounds, "exhausted": 3, "accepted": 3, "unjudged": 0}
    for name, count in rounds.items():
        _create(laptop, ids, "lab", f"{name}_team", "--kind", "swarm")
        options = ("--breakdown", "--judge", "--acceptance", "It works", "--set", "max_retries=0")
        _create(laptop, ids, f"{name}_team", name, *options)
        work(f"{name}_team")
        for _ in range(count):
            laptop.ok("review", ids[name], "--approve")
            work(f"{name}_team", *(["--sandbox"] if name == "curious" else []))
    push_project_file('copy = [".env"]\n' + PROJECT_FILE)
    work("met_team")
    script = """
        review {overruled} --reject 'The cart shows dollars'
        review {accepted} --approve
        update {outdated} --description 'In euros too'
        review {unjudged} --approve
        dismissed = create dismissed --under {lab} --breakdown
        claim {dismissed} --session planner
        done {dismissed} --subtasks {subtasks} --session planner
        review {dismissed} --reject 'Leave the checkout alone'
        dropped = create dropped --under {lab} --breakdown
        claim {dropped} --session planner
        done {dropped} --subtasks {subtasks} --session planner
        review {dropped} --approve
        cancel {dropped}
    """
    _run_script(laptop, script, ids)
    laptop.ok("close", laptop.ok("ready", "--under", ids["unjudged"])[0]["id"])
    for title in ("follow_up", "asker"):
        [ids[title]] = (task["id"] for task in laptop.ok("list") if task["title"] == title)
    _require_stages(laptop, ids, passed="done", refused="failed", met="done", exhausted="review")


def _work_unattended(laptop, ids):
    """Leave changed tests, attachments, an estimate, a spent hard budget and the brake."""
    night = _repository(laptop, ids, "night")
    files = {".mesh/project.toml": NIGHT_FILE, "tests/price.sh": "grep -q 1 price", "price": "1"}
    _push_files(night, files)
    _git(night, "config", "mesh.allowEnv", "PYTHONPATH")
    agent = ("--agent", "custom", "--", "sh", "-c", NIGHT_AGENT)
    laptop.ok("setup", "--yes", "--unattended", *agent, cwd=night)
    laptop.ok("trigger", "add", "event", "labels = odd", "--create", "Look at {title}", cwd=night)
    _create(laptop, ids, "night", "weakened illustrated")
    laptop.ok("gate", "add", "review", "--review", "Check the logic", "--on", ids["night"])
    laptop.ok("attach", ids["illustrated"], "list.csv")
    print(laptop.run("work", "--until-empty", cwd=night).stdout, flush=True)
    _run_script(laptop, STOPS, ids)
    _require_stages(laptop, ids, weakened="done", illustrated="done", below_brake="paused")
    report = laptop.run("report", ids["night"]).stdout
    assert "changed tests" in report and "euros" in report, report
    assert "chart.txt" in laptop.run("file", "list", ids["illustrated"]).stdout


def _change_the_check(laptop, ids):
    """Leave a landing that fails the old check, a later one, and one that was taken back."""
    mill = _repository(laptop, ids, "mill")
    files = {
        ".mesh/project.toml": 'target = "main"\ncheck = "sh ci/check.sh"\ntests = ["tests/**"]\n',
        "ci/check.sh": "test ! -e loosened",
    }
    _push_files(mill, files)
    _git(mill, "config", "mesh.allowEnv", "PYTHONPATH")
    laptop.ok("setup", "--yes", "--agent", "custom", "--", "sh", "-c", MILL_AGENT, cwd=mill)
    for title in ("loosened", "following", "retracted"):
        _create(laptop, ids, "mill", title)
        print(laptop.run("work", "--until-empty", cwd=mill).stdout, flush=True)
    laptop.ok("cancel", ids["retracted"], "--revert")
    laptop.run("work", "--until-empty", cwd=mill)
    assert "old_check_failed" in json.dumps(laptop.ok("show", ids["loosened"]))
    assert "after_changed_check" in json.dumps(laptop.ok("show", ids["following"]))


def _serve_values(laptop, ids):
    run_python("-c", SWARM_CALLS)
    titles = ("typed", "large", "hopeless", "unsure")
    ids |= {task["title"]: task["id"] for task in laptop.ok("list") if task["title"] in titles}
    _require_stages(laptop, ids, typed="done", large="done", hopeless="failed", unsure="done")


def _leave_steps(laptop, ids):
    # A failed run's log has the path of this file.
    run_python(shutil.copy(HERE / "refund_agent.py", RECORDED_IN.parent), HOME)
    titles = (*refund_agent.TITLES, "Refunds", "Squares")
    ids |= {task["title"]: task["id"] for task in laptop.ok("list") if task["title"] in titles}
    waiting = {"awaiting": "needs_answer", "halfway": "needs_answer"}
    _require_stages(laptop, ids, interrupted="failed", confirmed="ready", **waiting)


def _leave_replaying_agents(laptop, ids):
    run_python("-c", REPLAYING_AGENTS)
    titles = (*replaying_agents.SWARMS, *replaying_agents.TITLES)
    ids |= {task["title"]: task["id"] for task in laptop.ok("list") if task["title"] in titles}
    wait_until(lambda: all(laptop.ok("show", ids[it]).get("stage") != "running" for it in titles))
    asking = [title for title in replaying_agents.TITLES if not title.endswith("killed")]
    _require_stages(laptop, ids, **dict.fromkeys(asking, "needs_answer"))


def _leave_waiting_agents(laptop, ids):
    run_python("-c", WAITING_AGENTS)
    titles = (*waiting_agents.SWARMS, *waiting_agents.STAGES)
    ids |= {task["title"]: task["id"] for task in laptop.ok("list") if task["title"] in titles}
    wait_until(lambda: laptop.ok("show", ids["graph killed"])["stage"] != "running")
    _require_stages(laptop, ids, **waiting_agents.STAGES)


def _leave_lasting_agents(laptop, ids):
    ids |= json.loads(run_python("-c", LASTING_AGENTS))
    _require_stages(laptop, ids, **lasting_agents.STAGES)


def _leave_a_service(laptop, ids):
    # A failed run's log has the path of this file.
    program = shutil.copy(HERE / "service_agents.py", RECORDED_IN.parent)
    ids |= json.loads(run_python(program, HOME))
    wait_until(lambda: laptop.ok("show", ids["sale killed"])["stage"] != "running")
    _require_stages(laptop, ids, **service_agents.STAGES)


def _leave_tenants(laptop, ids):
    ids |= json.loads(run_python(shutil.copy(HERE / "tenant_agents.py", RECORDED_IN.parent), HOME))
    _require_stages(laptop, ids, **tenant_agents.STAGES)
    assert "unknown_outcome" in json.dumps(laptop.ok("show", ids["payout abandoned"]))


def _add_a_contractor(laptop, ids):
    """Leave a member that may write only in one project, with a finished and an open task."""
    ids["outsourced"] = laptop.ok("create", "Outsourced", "--kind", "project")["id"]
    member = _join(laptop, "contractor", "--under", ids["outsourced"])
    script = """
        contracted = create contracted --under {outsourced}
        claim {contracted} --session freelancer
        done {contracted} --result Delivered --session freelancer
        offered = create offered --under {outsourced}
        sync --wait
    """
    try:
        _run_script(member, script, ids)
    finally:
        member.run("down")
    _require_stages(laptop, ids, contracted="done", offered="ready")


def _race_on_stops(laptop, ids):
    """Leave a pause that a resume had not seen, and a machine that is revoked with its ticket."""
    _create(laptop, ids, "metered", "contested")
    laptop.ok("pause", ids["contested"])
    ticket = laptop.ok("invite", "--reusable")["ticket"]
    member = ReleasedMachine(RECORDED_IN.parent / "rented", LATEST)
    try:
        member.ok("join", ticket, "--name", "rented", "--advertise", "none", *LOOPBACK_ONLY)
        member.ok("down")
        laptop.ok("resume", ids["contested"])
        laptop.ok("pause", ids["contested"], "--now")
        member.ok("resume", ids["contested"])
        member.ok("up", "--advertise", "none", *LOOPBACK_ONLY)
        member.ok("sync", "--wait")
    finally:
        member.run("down")
    laptop.ok("revoke", ticket, "--machines", "--yes")
    _require_stages(laptop, ids, contested="paused")


def _race_with_a_runner(laptop, ids):
    """Leave reusable tickets, and a task that a runner finished while it was cancelled here."""
    _create(laptop, ids, "shop", "raced")
    laptop.ok("invite", "--reusable", "--no-address")
    runner = _join(laptop, "runner", "--reusable", "--ephemeral")
    try:
        runner.ok("claim", ids["raced"], "--session", "racer")
        runner.ok("down")
        laptop.ok("cancel", ids["raced"])
        runner.ok("done", ids["raced"], "--session", "racer")
        runner.ok("up", "--advertise", "none", *LOOPBACK_ONLY)
        runner.ok("leave", "--yes")
    finally:
        runner.run("down")
    assert "despite_cancellation" in json.dumps(laptop.ok("show", ids["raced"]))


def _plan_goals(laptop, ids):
    _run_script(laptop, GOALS, ids)
    for _ in SUBTASKS:
        wait_until(lambda: laptop.ok("ready", "--under", ids["reached"]))
        laptop.ok("done", laptop.ok("ready", "--under", ids["reached"])[0]["id"])
    wait_until(lambda: laptop.ok("show", ids["reached"])["stage"] == "done")
    _require_stages(laptop, ids, proposed="review", reviewed="review")


def _leave_commit_unpublished(laptop, ids):
    """Give the lander of `--via mesh` a local commit that conflicts with what it has published."""
    notes = _repository(laptop, ids, "notes", has_origin=False)
    land = ("land", "main", "--via", "mesh", "--until-empty")
    laptop.ok(*land, cwd=notes)
    laptop.ok("create", "note", "--under", ids["notes"])
    _work(laptop, notes, "--via", "mesh")
    laptop.ok(*land, cwd=notes)
    _git(notes, "reset", "--hard", "HEAD~")
    (notes / "note").write_text("mine\n")
    _git(notes, "add", ".")
    _git(notes, "commit", "-m", "Mine")
    laptop.ok(*land, cwd=notes)
    assert "git merge mesh/main" in laptop.run("report").stdout


def _stop_workers(laptop, ids):
    """Leave a worker that gave up on the laptop, and a paused one on another member."""
    script = """
        garage = create Garage --kind project
        stalled = create Stalled --under {garage}
    """
    _run_script(laptop, script, ids)
    refusal = {"type": "result", "is_error": True, "result": "Invalid API key"}
    Path("bin/claude").write_text(f"#!/bin/sh\necho '{json.dumps(refusal)}'\n")
    Path("bin/claude").chmod(0o755)
    work = ("work", "--under", ids["garage"], "--agent", "claude")
    member = _join(laptop, "spare")
    try:
        words = [sys.executable, "-m", "cli", "--home", member.home, *work, "--trust", "laptop"]
        with subprocess.Popen(words, env=os.environ | release_environment(LATEST)) as worker:
            try:
                wait_until(lambda: "on spare has paused" in laptop.run("health").stdout)
                member.ok("comment", ids["stalled"], "Log in first")
                member.ok("sync", "--wait")
                member.ok("down")
            finally:
                worker.kill()
    finally:
        member.run("down")
    why = laptop.run("why", ids["stalled"], "--trust", "me").stdout
    laptop.ok("update", ids["stalled"], "--add", re.search(r"vouched=\w+", why)[0])
    assert "login" in laptop.run(*work, "--until-empty").stderr


def _join(laptop, name, *terms):
    """Add a member that advertises no address, so that the sample never dials anything."""
    member = ReleasedMachine(RECORDED_IN.parent / name, LATEST)
    ticket = laptop.ok("invite", *terms)["ticket"]
    member.ok("join", ticket, "--name", name, "--advertise", "none", *LOOPBACK_ONLY)
    return member


def _wait_for_logs(laptop, ids):
    """Attempt logs are attached in the background, once the mesh has a second member."""
    tasks = [ids[name] for name in ("landed", "broken", "bundled")]
    wait_until(lambda: all("attempt-1.log" in laptop.run("file", "list", t).stdout for t in tasks))


def _add_members(laptop, ids):
    for name in ("server", "stolen", "retired"):
        member = _join(laptop, name)
        try:
            ids[name] = member.ok("create", f"From {name}")["id"]
            member.ok("sync", "--wait")
            if name == "retired":
                member.ok("leave", "--yes")
        finally:
            member.run("down")
    script = """
        grant server {shop} --role coordinator
        revoke stolen --since 1h --reason Lost --pause --yes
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
        _serve_values(laptop, ids)
        _leave_steps(laptop, ids)
        _leave_replaying_agents(laptop, ids)
        _leave_waiting_agents(laptop, ids)
        _leave_lasting_agents(laptop, ids)
        _leave_a_service(laptop, ids)
        _leave_tenants(laptop, ids)
        _run_script(laptop, LIMITS, ids)
        _race_on_stops(laptop, ids)
        _change_the_check(laptop, ids)
        _work_unattended(laptop, ids)
        _race_with_a_runner(laptop, ids)
        _judge_goals(laptop, ids)
        _decide_on_deliveries(laptop, ids)
        _land_work(laptop, ids)
        _fill_queue(laptop, ids)
        _open_pull_requests(laptop, ids)
        _leave_commit_unpublished(laptop, ids)
        _plan_goals(laptop, ids)
        _run_script(laptop, OVERSIGHT, ids)
        _stop_workers(laptop, ids)
        _run_script(laptop, MEMORY_AND_POLICY, ids)
        _add_members(laptop, ids)
        _add_a_contractor(laptop, ids)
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
    run_python("-c", SERVICE_FILES)
    return facts | {"ids": ids, "recovery_code": founded["recovery_code"]}


def _write_pruned_home():
    """Prune twice, with an absent member's late writes in between, and go on working."""
    keeper, ids = ReleasedMachine(HOME, LATEST), {}
    keeper.ok("init", "--name", "acme", "--node-name", "keeper")
    try:
        keeper.ok("up", *LOOPBACK_ONLY)
        _run_script(keeper, BEFORE_PRUNING, ids)
        absent = _join(keeper, "absent")
        try:
            absent.ok("down")
            _run_script(absent, LATE_WRITES, ids)
            witness = _join(keeper, "witness")
            try:
                keeper.ok("prune", "--older-than", "0s", "--yes")
                absent.ok("up", "--advertise", "none", *LOOPBACK_ONLY)
                wait_until(lambda: keeper.run("show", ids["reopened"]).returncode == 0)
                keeper.ok("archive", keeper.ok("create", "Dropped", "--key", "dropped")["id"])
                keeper.ok("prune", "--older-than", "0s", "--yes")
                keeper.ok("prune", "--older-than", "30d", "--daily", "--yes")
            finally:
                witness.run("down")
        finally:
            absent.run("down")
        _run_script(keeper, "later = create later --under {books}", ids)
    finally:
        keeper.ok("down")
    keeper.ok("backup", "plain.backup")
    return {"ids": ids}


def _relocatable(file):
    """Make a link inside the sample relative, since the tests unpack it elsewhere."""
    if file.issym() and Path(file.linkname).is_relative_to(RECORDED_IN):
        file.linkname = os.path.relpath(file.linkname, (RECORDED_IN / file.name).parent)
    return archived_file(file)


def _record(name, write, answers):
    """Call *write* in an empty folder; save that folder, and what the program *answers* prints."""
    RECORDED_IN.mkdir()
    os.chdir(RECORDED_IN)
    write_launchers(RECORDED_IN / "bin")
    _write_import_sources()
    facts = write() | {"now_ms": time.time_ns() // 1_000_000}
    Path("facts.json").write_text(json.dumps(facts, indent=1))
    shutil.rmtree("bin")
    files = (it for it in RECORDED_IN.rglob("*") if it.is_file())
    assert not (found := [it for it in files if bytes(ROOT) in it.read_bytes()]), found
    with tarfile.open(SAMPLES / f"{name}.tar.xz", "w:xz") as archive:
        archive.add(RECORDED_IN, ".", filter=_relocatable)
    for file, results in json.loads(run_python("-c", answers, HERE / "queries.py")).items():
        (SAMPLES / f"{file}.json.xz").write_bytes(lzma.compress(json.dumps(results).encode()))
    os.chdir(SAMPLES)
    shutil.rmtree(RECORDED_IN)


def main():
    SAMPLES.mkdir(exist_ok=True)
    for earlier in (*HERE.glob("*/surface.json"), *HERE.glob("*/withdrawn.toml")):
        earlier.unlink()
    (SAMPLES / "withdrawn.toml").touch()
    # The samples contain the path of the release's code.
    release.RELEASES = RECORDED_IN.with_name("releases")
    # The home stores the environment of the processes that it supervises.
    os.environ.clear()
    os.environ.update(PATH=f"{RECORDED_IN}/bin:{os.defpath}", HOME=str(RECORDED_IN), TZ="UTC")
    (SAMPLES / "surface.json").write_text(run_python(HERE / "surface.py"))
    _record("pruned", _write_pruned_home, PRUNED_ANSWERS)
    _record("sample", _write_home, ANSWERS)


if __name__ == "__main__":
    main()
