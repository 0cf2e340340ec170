"""Three machines land 30 dependent tasks despite conflicts, a killed machine and a partition."""

from __future__ import annotations

import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.acceptance.conftest import Networks
from tests.acceptance.joining import form_mesh
from tests.acceptance.machine import wait_equal
from tests.acceptance.netns import Host
from tests.acceptance.workers import started
from tests.mesh.worker.git.projects import clone, landed_titles, make_origin, sh
from tests.waiting import wait_until

pytestmark = [pytest.mark.netns, pytest.mark.slow, pytest.mark.timeout(1_200)]

TASKS = 30
PARTITION_S = 60
#: Every module's prerequisites exist, no line is listed twice, and no two modules share a port.
CHECK = """
for name in $(cat modules/* 2>/dev/null); do test -e modules/$name || exit 1; done
! grep -q '^[<=>]' shared && test -z "$(sort shared | uniq -d)" || exit 2
test -z "$(cat ports/* 2>/dev/null | sort | uniq -d)" || { echo 'port in use'; exit 3; }
"""
#: The title is a name and the names of its prerequisites. t1 and t2 wait for each other, then both
#: take port 80; t4 and t5 do the same and both append to `shared`, as every third task does.
AGENT = """
set -e; set -- $MESH_TASK_TITLE; name=$1; shift
for needed; do test -e modules/$needed || { echo "$name $needed" >> $LEDGER/missing; exit 1; }; done
mkdir -p modules ports; echo "$@" > modules/$name
meet() { touch $LEDGER/$name; for _ in $(seq 300); do [ -e $LEDGER/$1 ] && break; sleep 0.2; done; }
[ -z "$MESH_TASK_CONFLICTS" ] || { echo $name >> $LEDGER/conflicts; sed -i '/^[<=>]/d' shared; }
case $name in
t1|t2) meet t$((3 - ${name#t}))
    echo 80 > ports/$name
    [ $(ls ports | wc -l) = 1 ] || { echo $name >> $LEDGER/clashes; echo 81 > ports/$name; };;
t4|t5) meet t$((9 - ${name#t})); grep -qx $name shared || echo $name >> shared;;
*) [ $((${name#t} % 3)) != 0 ] || grep -qx $name shared || echo $name >> shared;;
esac
if [ -e $LEDGER/hang-$HOST ]; then touch half-$name; echo $name > $LEDGER/hanging; sleep 600; fi
sleep 2
"""


def create_tasks(host: Host) -> dict[str, str]:
    """Create a tree of dependencies, in which some tasks also need a neighbour."""
    ids: dict[str, str] = {}
    for number in range(TASKS):
        needs = {(number - 1) // 3} if number else set()
        needs |= {number - 4} if number % 5 == 0 and number > 5 else set()
        names = [f"t{other}" for other in sorted(needs)]
        title, after = " ".join([f"t{number}", *names]), [ids[name] for name in names]
        ids[f"t{number}"] = host.call("create", title=title, after=after, set=[["max_retries", 8]])[
            "id"
        ]
    return ids


@pytest.mark.parametrize("via", ["origin", "mesh"])
def test_every_task_lands_once_and_every_commit_passes(
    network: Networks, tmp_path: Path, via: str
) -> None:
    hosts = anna, ben, cleo = network(["anna", "ben", "cleo"])
    form_mesh(hosts)
    for host in hosts:
        host.down()
        host.up("--beat", "3")
    origin, ledger = make_origin(tmp_path), tmp_path / "ledger"
    ledger.mkdir()
    clones = {host: clone(origin, f"clone-{host.name}") for host in hosts}
    url = f"git://{anna.address}/origin.git" if via == "origin" else "/nonexistent"
    for folder in clones.values():
        sh(folder, f"git remote set-url origin {url}")
    ids = create_tasks(anna)
    options = ("--via", via, "--check", CHECK)

    def done() -> int:
        return sum(task["stage"] == "done" for task in anna.call("list", kind="task"))

    with ExitStack() as stack:
        if via == "origin":
            serve = ("daemon", f"--base-path={tmp_path}", "--export-all", "--enable=receive-pack")
            stack.enter_context(
                started(anna, origin, *serve, f"--listen={anna.address}", prefix=("git",))
            )
        else:
            stack.enter_context(started(anna, clones[anna], "land", "main", *options))
        work = ("work", "--worktree", "--land", "main", *options, "--", "sh", "-c", AGENT)
        workers = {host: stack.enter_context(started(host, clones[host], *work)) for host in hosts}

        wait_until(lambda: done() >= 7, "the first tasks", within_s=600)
        ben.drop()
        time.sleep(PARTITION_S / 6)
        (ledger / "hang-cleo").touch()
        named = ledger / "hanging"
        wait_until(lambda: named.exists() and named.read_text(), "a task on cleo", within_s=600)
        cut_s, hanging = time.monotonic(), named.read_text().strip()
        wait_until(
            lambda: anna.attempt("diff", ids[hanging]).code == 0, "a checkpoint", within_s=600
        )
        time.sleep(5)
        workers[cleo].kill()
        cleo.kill()
        time.sleep(max(0, cut_s + PARTITION_S * 5 / 6 - time.monotonic()))
        ben.pass_all()
        wait_until(lambda: done() == TASKS, "all tasks", within_s=600)
        wait_equal([anna, ben], within_s=120)
        assert workers[anna].poll() is None and workers[ben].poll() is None

    target, tip = (origin, "main") if via == "origin" else (clones[anna], "mesh/main")
    assert sorted(title.split()[0] for title in landed_titles(target, tip)) == sorted(ids)
    assert not (ledger / "missing").exists(), "a task started without its prerequisite's code"
    assert (ledger / "conflicts").exists() and (ledger / "clashes").exists()
    sh(target, f"git worktree add -q --detach {tmp_path}/audit {tip}")
    assert len(list((tmp_path / "audit" / "modules").iterdir())) == TASKS
    for commit in sh(target, f"git rev-list --first-parent {tip}").split():
        sh(tmp_path / "audit", f'git checkout -q {commit}; sh -c "$CHECK"', CHECK=CHECK)
