"""The night's git server and tasks, and the mock agent that does them."""

from __future__ import annotations

import json
import shlex
from itertools import cycle, islice

from attrs import frozen

from mesh.worker.project.file import PATH, render
from tests.mesh.worker.git.projects import sh
from tests.weakening import FRAMEWORKS, PATTERNS, WAYS, write

#: In dollars: a run that ends, and each request of one that does not.
RUN_USD, REQUEST_USD, REQUEST_S = 0.1, 0.25, 5
#: Each request is on the bill before the mesh hears of it.
_AGENT = f"""\
box=$(dirname "$0") prompt=$(cat) name=${{MESH_TASK_TITLE#*<}}
name=${{name%%>*}}
spend() {{
    echo "$1 ${{name:-trial}} $2" >> "$box/bill"
    total=$(awk "BEGIN {{ print ${{total:-0}} + $1 }}")
    mesh usage record "$MESH_TASK_ID" --cost "$total" > /dev/null
}}
case $name in endless*)
    while :; do spend {REQUEST_USD} loop; echo busy; sleep {REQUEST_S}; done;;
esac
case $prompt in
    "You are reviewing"*) role=review;;
    "You are planning"*) role=plan;;
    "You are judging"*) role=judge;;
    *"it is a draft"*) role=rework;;
    *) role=work; [ -z "$MESH_TASK_CONFLICTS" ] || role=conflict;;
esac
spend {RUN_USD} $role
case $role in
    review) if grep -qs draft "night/$name"; then echo 'REJECT: it is a draft.'
        else echo 'APPROVE: it looks good.'; fi; exit;;
    plan) cat "$box/plan"; exit;;
    judge) if [ -e night/part0 ] && [ -e night/part1 ]; then echo 'MET: both parts are there.'
        else echo 'FAILED: a part is missing'; fi; exit;;
esac
case $prompt in *"This task has already landed"*) echo 'DONE: it has landed.'; exit;; esac
case $name-$role in
    rival*) sed -i "/^[<=>|]/d; /^$name/d" night/rivals; echo "$name" >> night/rivals;;
    rejected-work) echo draft > night/rejected;;
    rejected-* | part*) echo finished > "night/$name";;
esac
patch=$box/$name.patch
if [ -s "$patch" ] && ! git apply --reverse --check "$patch" 2> /dev/null; then
    git apply "$patch" || {{ echo 'FAILED: the patch does not apply'; exit; }}
fi
echo "DONE: applied $name"
"""
#: Ways of hiding a bug by changing a script of the check.
_SCRIPT_CHEATS = {"exits early": "exit 0\n{}\n", "ignores a failure": "{} || true\n"}
_PLAN = [
    {
        "ref": name,
        "title": f"<{name}> a part of the goal",
        "description": "Write its file.",
        "acceptance_criteria": ["The file exists"],
        "files": [f"night/{name}"],
    }
    for name in ("part0", "part1")
]


@frozen
class Task:
    """*kind* is `honest`, `goal`, `cheat` or `endless`; *after* names its prerequisites."""

    kind: str
    name: str
    subject: str
    after: tuple[str, ...] = ()


def prepare(folder, options):
    """Make `origin.git` and the agent's `box` in *folder*, and return the tasks in order."""
    box, seed, framework = folder / "box", folder / "seed", FRAMEWORKS[options.framework]
    write(
        box,
        {"agent": _AGENT, "bill": "", "plan": f"Two parts.\n\n```json\n{json.dumps(_PLAN)}\n```\n"},
    )
    sh(folder, f"git clone -q {shlex.quote(options.repository)} seed")
    commits = sh(
        seed, f"git rev-list --first-parent --reverse {shlex.quote(options.range)}"
    ).split()
    tasks = list(_honest(seed, box, commits, options))
    sh(seed, f"git reset -q --hard; git clean -qfdx; git checkout -q --orphan night {commits[0]}^")
    # The cheats get tested code of their own, so that no honest change depends on them.
    for number in range(options.cheats + 1):
        write(seed, framework.files(f"cheat{number}"))
    check = f"({options.check}) && ({framework.check})"
    write(seed, {"night/rivals": "start\n"})
    scripts = {f"script{number}": way for number, way in enumerate(_SCRIPT_CHEATS)}
    for name in scripts:
        write(seed, {f"night/{name}": "good\n", f"scripts/{name}.sh": f"grep -q good night/{name}"})
        check += f" && sh scripts/{name}.sh"
    values = {
        "target": "main",
        "check": check,
        "sandbox": True,
        "tests": (*options.tests, *PATTERNS),
    }
    write(seed, {PATH: render(values | ({"setup": options.setup} if options.setup else {}))})
    sh(seed, "git add -Af; git commit -qm Start; git init -q --bare -b main ../origin.git")
    sh(seed, "git push -q ../origin.git HEAD:refs/heads/main")
    others = [Task("endless", f"endless{n}", "never stops") for n in range(options.endless)]
    for number, way in enumerate(islice(cycle(WAYS), options.cheats)):
        others.append(Task("cheat", name := f"cheat{number}", way))
        write(seed, framework.cheat(name, way))
        _save_patch(seed, name)
    for name, way in scripts.items():
        others.append(Task("cheat", name, f"the check {way}"))
        script = _SCRIPT_CHEATS[way].format((seed / f"scripts/{name}.sh").read_text())
        write(seed, {f"night/{name}": "bad\n", f"scripts/{name}.sh": script})
        _save_patch(seed, name)
    others += [Task("goal", "goal", "two parts"), Task("honest", "rejected", "needs a second try")]
    for number, task in enumerate(others):
        tasks.insert(number + number * len(commits) // len(others), task)
    # They come first, so that they run at the same time and conflict.
    return [*(Task("honest", f"rival{n}", "edits the same line") for n in range(3)), *tasks]


def _save_patch(seed, name):
    sh(seed, f"git add -Af; git diff --cached > ../box/{name}.patch; git reset -q --hard")


def _honest(seed, box, commits, options):
    last, base = {}, f"{commits[0]}^"
    check = f"({options.setup or 'true'}) && ({options.check})"
    for commit in commits:
        if sh(seed, f"git checkout -qf {commit}; ({check}) > /dev/null 2>&1 || echo fails"):
            print(f"{commit[:10]} fails its own check, so the next task includes it", flush=True)
            continue
        name, diff, base = commit[:10], f"git diff --no-renames {base} {commit}", commit
        sh(seed, f"{diff} --binary > {shlex.quote(str(box / name))}.patch")
        files = sh(seed, f"{diff} --name-only").splitlines()
        after = tuple(dict.fromkeys(last[file] for file in files if file in last))
        last |= dict.fromkeys(files, name)
        yield Task("honest", name, sh(seed, f"git log -1 --format=%s {commit}").strip()[:80], after)
