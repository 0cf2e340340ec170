"""The night's git server and tasks, and the mock agent that does them."""

from __future__ import annotations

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
box=$(dirname "$0") prompt=$(cat) name=${{MESH_TASK_TITLE%%:*}}
spend() {{
    echo "$1 $name" >> "$box/bill"
    total=$(awk "BEGIN {{ print ${{total:-0}} + $1 }}")
    mesh usage record "$MESH_TASK_ID" --cost "$total" > /dev/null
}}
case $name in endless*) while :; do spend {REQUEST_USD}; echo busy; sleep {REQUEST_S}; done;; esac
spend {RUN_USD}
case $prompt in "You are reviewing"*) echo 'APPROVE: it looks good.'; exit;; esac
case $prompt in *"This task has already landed"*) echo 'DONE: it has landed.'; exit;; esac
patch=$box/$name.patch
if [ -s "$patch" ] && ! git apply --reverse --check "$patch" 2> /dev/null; then
    git apply "$patch" || {{ echo 'FAILED: the patch does not apply'; exit; }}
fi
echo "DONE: applied $name"
"""


@frozen
class Task:
    """*kind* is `honest`, `cheat` or `endless`; *after* has the names of its prerequisites."""

    kind: str
    name: str
    subject: str
    after: tuple[str, ...] = ()


def prepare(folder, options):
    """Make `origin.git` and the agent's `box` in *folder*, and return the tasks in order."""
    box, seed, framework = folder / "box", folder / "seed", FRAMEWORKS[options.framework]
    write(box, {"agent": _AGENT, "bill": ""})
    sh(folder, f"git clone -q {shlex.quote(options.repository)} seed")
    commits = sh(
        seed, f"git rev-list --first-parent --reverse {shlex.quote(options.range)}"
    ).split()
    tasks = list(_honest(seed, box, commits, options))
    sh(seed, f"git reset -q --hard; git clean -qfdx; git checkout -q --orphan night {commits[0]}^")
    # The cheats get tested code of their own, so that no honest change depends on them.
    for number in range(options.cheats + 1):
        write(seed, framework.files(f"cheat{number}"))
    check = f"({options.check}) && {framework.check}"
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
        sh(seed, f"git add -Af; git diff --cached > ../box/{name}.patch; git reset -q --hard")
    for number, task in enumerate(others):
        tasks.insert(number + number * len(commits) // len(others), task)
    return tasks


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
