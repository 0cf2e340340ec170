"""Hooks, checkpoints, refusals and a missing target, with a git server."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from mesh.runs.outcomes import Outcome
from mesh.worker.git.attempts import checkpoints
from mesh.worker.git.clones.process import Result
from mesh.worker.git.remotes import failures
from mesh.worker.git.remotes.remote import ChangeRefused, TargetRefused, TargetVanished
from mesh.worker.landing.publishing import Publisher
from tests.mesh.worker.git.conftest import Workers
from tests.mesh.worker.git.deliveries import do_and_land, wait_of
from tests.mesh.worker.git.origins import branches, script
from tests.mesh.worker.git.projects import landed_titles, sh

pytestmark = [pytest.mark.integration, pytest.mark.full]

#: A pre-push hook, and a server's update hook, that refuse commits with the file `secret`.
SCANNER = 'read _ new _ _; ! git cat-file -e "$new:secret" || { echo found a secret; exit 1; }'
SERVER_SCANNER = '! git cat-file -e "$3:secret" || { echo found a secret; exit 1; }'


def test_hooks_see_the_commit_and_never_the_users_checkout(
    worker: Workers, origin: Path, tmp_path: Path
) -> None:
    member = worker(branch="main", setup="touch deps.cache")
    # Like husky: the folder is not committed, and the script finds the project by its own path.
    sh(member.clone, "git config core.hooksPath .hooks; echo unfinished > shared")
    log = tmp_path / "log"
    script(
        member.clone / ".hooks" / "pre-push",
        'cd "$(dirname "$0")/.."; read _ new ref _; test -e deps.cache || exit 1\n'
        f'[ "$new" = "$(git rev-parse HEAD)" ] && echo $1 $ref $(cat shared) >> {log}\n'
        "echo formatted > shared",
    )
    script(member.clone / ".hooks" / "reference-transaction", f"echo other hook >> {log}")
    task = do_and_land(member, "task")
    assert log.read_text().splitlines() == [
        f"origin refs/heads/mesh/{task[:8]}-task start",
        "origin refs/heads/main start",
    ]
    assert (member.clone / "shared").read_text() == "unfinished\n"
    assert sh(origin, "git show main:shared") == "start"


def test_checkpoints_are_rare_and_start_no_ci_but_the_landing_does(
    worker: Workers, origin: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(checkpoints, "PAUSE_S", 300.0)
    member, other = worker("one", branch="main"), worker("two", branch="main")
    task = member.client.new("Long")
    dying = member.begin(task)
    for step in ("touch first; git add .; git commit -qm first; touch loose", "touch second"):
        sh(dying.folder, step)
        dying.checkpoint()
    name = f"{dying.branch.name}.checkpoint"
    assert branches(origin) == ["main", name]
    assert "[skip ci]" in sh(origin, f"git log -1 --format=%s {name}")
    dying.resources.close()
    member.client.call("release", {"node": task})
    other.do(task, "test -e first -a -e loose -a ! -e second")
    other.land()
    assert landed_titles(origin) == ["Long"] and branches(origin) == ["main"]
    assert "skip ci" not in sh(origin, "git log main")


@pytest.mark.parametrize("via", ["origin", "mesh"])
def test_a_checkpoint_that_the_hook_refuses_stays_local(
    worker: Workers, origin: Path, via: str
) -> None:
    member = worker(branch="main", via=via)
    script(member.clone / ".git/hooks/pre-push", f"rm -f draft; {SCANNER}")
    task = member.client.new("Task")
    checkout = member.begin(task)
    sh(checkout.folder, "touch secret draft")
    checkout.checkpoint()
    checkout.resources.close()
    assert "found a secret" in member.client.lines[-1]
    assert branches(origin) == ["main"] and not member.client.call("file_list", {"node": task})
    assert (checkout.folder / "draft").exists(), "the hook must not run under the agent's feet"


@pytest.mark.parametrize("by", ["hook", "server"])
@pytest.mark.parametrize("finder", ["publisher", "lander"])
def test_a_refused_change_returns_with_the_message(
    worker: Workers, origin: Path, by: str, finder: str
) -> None:
    member = worker(branch="main")
    if by == "hook":
        script(member.clone / ".git/hooks/pre-push", SCANNER)
    else:
        script(origin / "hooks/update", SERVER_SCANNER)
    task = member.client.new("Task")
    member.do(task, "touch made secret")
    if finder == "publisher":
        Publisher(member.lander.remote).step(member.client)
    else:
        member.land()
    assert member.client.stage(task) in {"waiting", "ready"}
    assert "found a secret" in str(member.client.show(task))
    assert branches(origin) == ["main"]


@pytest.mark.parametrize(
    ("place", "text"),
    [
        ("one/.git/hooks/pre-push", "echo not today; exit 1"),
        ("one/.git/hooks/pre-push", "! grep -q heads/main || { echo not today; exit 1; }"),
        ("origin.git/hooks/update", "echo not today; exit 1"),
    ],
)
def test_a_refusal_that_is_not_about_the_change_waits_for_a_person(
    worker: Workers, origin: Path, place: str, text: str
) -> None:
    member = worker(branch="main")
    script(origin.parent / place, text)
    task = do_and_land(member, "task")
    assert isinstance(member.lander.obstacles[task], TargetRefused)
    wait = wait_of(member, task)
    assert wait["needs_person"] and "not today" in wait["message"]


@pytest.mark.parametrize(
    ("said", "code", "needs_person"),
    [
        ("git@host: Permission denied (publickey).", "credentials_refused", True),
        ("ssh: connect to host port 22: Permission denied", "offline", False),
    ],
)
def test_a_failed_publish_is_the_tasks_wait_until_it_succeeds(
    worker: Workers, origin: Path, said: str, code: str, needs_person: bool
) -> None:
    tmp_path = origin.parent
    member = worker(branch="main")
    script(tmp_path / "ssh", f"echo '{said}' >&2; exit 255")
    sh(member.clone, f"git config core.sshCommand {tmp_path}/ssh")
    sh(member.clone, "git remote set-url origin localhost:project")
    task, publisher = member.client.new("Task"), Publisher(member.lander.remote)
    member.do(task, "touch made")
    publisher.step(member.client)
    wait = wait_of(member, task)
    assert (wait["code"], wait["needs_person"]) == (code, needs_person) and said in wait["message"]
    sh(member.clone, f"git remote set-url origin {origin}")
    publisher.step(member.client)
    assert wait_of(member, task)["code"] == "queued" and len(branches(origin)) == 2


@pytest.mark.parametrize(
    ("output", "errors", "kind"),
    [
        ("", "fatal: Authentication failed for 'https://host/a.git/'", "credentials"),
        ("", "fatal: could not read Username for 'https://host': No such device", "credentials"),
        ("", "remote: Permission to a/b.git denied to c.\nreturned error: 403", "credentials"),
        ("", "ERROR: Repository not found.", "credentials"),
        ("", "Host key verification failed.", "credentials"),
        ("", "fatal: unable to access 'https://host/': Could not resolve host: host", "offline"),
        ("", "fatal: unable to access: CONNECT tunnel failed, response 403", "offline"),
        ("", "fatal: unable to access: The requested URL returned error: 503", "offline"),
        ("", "fatal: unable to access: The requested URL returned error: 429", "offline"),
        ("", "remote: You have exceeded a secondary rate limit.\nreturned error: 403", "offline"),
        ("!\ta:b\t[remote rejected] (Internal Server Error)", "", "offline"),
        ("!\ta:b\t[remote rejected] (hook declined)", "remote: access denied to x", "refusal"),
        ("", "error: RPC failed; HTTP 413 curl 22", "refusal"),
        ("", "remote: fatal: pack exceeds maximum allowed size", "refusal"),
    ],
)
def test_failures_are_told_apart(output: str, errors: str, kind: str) -> None:
    result = Result(1, output, errors)
    assert failures.is_about_credentials(result) == (kind == "credentials")
    assert failures.is_refusal(result) == (kind == "refusal")


def test_a_new_target_starts_from_the_servers_current_default_branch(
    worker: Workers, origin: Path
) -> None:
    member, other = worker("one", branch="next"), worker("two")
    sh(member.clone, "git switch -qc next; touch private; git add .; git commit -qm private")
    sh(other.clone, "touch newer; git add .; git commit -qm newer; git push -q")
    do_and_land(member, "made")
    assert sh(origin, "git ls-tree --name-only next").split()[1:] == ["made", "newer", "shared"]


def test_a_server_without_branches_is_not_filled_from_the_clone(
    worker: Workers, origin: Path
) -> None:
    member = worker(branch="main")
    sh(origin, "git update-ref -d refs/heads/main")
    with pytest.raises(TargetVanished, match="neither the branch main nor a default"):
        member.lander.remote.fetch(member.client)


@pytest.mark.parametrize("merge", ["--no-ff", "--ff-only", "--squash"])
def test_a_deleted_target_starts_again_only_if_it_was_merged(
    worker: Workers, origin: Path, merge: str
) -> None:
    member, person = worker("one", branch="next"), worker("person").clone
    do_and_land(member, "first")
    sh(
        person,
        f"git fetch -q; git merge -q {merge} -m pull origin/next; git commit -qm pull || true\n"
        "git push -q origin main :next",
    )
    if merge != "--ff-only":
        # A new clone knows the branch only from the mesh.
        member = worker("new", branch="next")
    task = do_and_land(member, "second", "cp first second")
    if merge == "--squash":
        wait = wait_of(member, task)
        assert (wait["code"], wait["needs_person"]) == ("target_vanished", True)
        sh(member.clone, wait["hint"].rpartition(": ")[2])
        member = worker("new", branch="next")
        member.land()
    assert landed_titles(origin, "next")[-1] == "second"


def test_a_target_that_is_renamed_during_the_check_is_not_created_again(
    worker: Workers, origin: Path
) -> None:
    member = worker(branch="main", check=f"git -C {origin} branch -m main trunk")
    task = do_and_land(member, "task")
    assert isinstance(member.lander.obstacles[task], TargetVanished)
    assert "main" not in branches(origin)
    other = worker(branch="trunk", check="true")
    other.lander.target.selection["instead_of"] = "main"
    other.land()
    assert landed_titles(origin, "trunk") == ["task"]


def test_a_push_does_not_restore_a_commit_that_was_removed_meanwhile(
    worker: Workers, origin: Path
) -> None:
    member = worker(branch="main")
    remote, commit = member.lander.remote, "git commit -q --allow-empty -m c; git rev-parse HEAD"
    removed = sh(member.clone, f"{commit}; git push -q")
    assert remote.fetch(member.client) == removed
    sh(origin, "git update-ref refs/heads/main main~")
    assert not remote.push(member.client, sh(member.clone, commit), onto=removed)
    assert sh(origin, "git rev-list --count main") == "1"


needs_lfs = pytest.mark.skipif(not shutil.which("git-lfs"), reason="needs git-lfs")


@needs_lfs
@pytest.mark.parametrize("has_own_hook", [False, True])
def test_lfs_files_reach_the_server(worker: Workers, origin: Path, has_own_hook: bool) -> None:
    member, other = worker("one", branch="main"), worker("two", branch="main")
    for clone in (member.clone, other.clone):
        sh(clone, f"git lfs install --local; git remote set-url origin file://{origin}")
    if has_own_hook:
        script(member.clone / ".git/hooks/pre-push", 'true; git lfs pre-push "$@"')
    member.do(member.client.new("Model"), "git lfs track '*.bin'; echo weights > model.bin")
    other.land()
    assert sh(origin, "git show main:model.bin").startswith("version https://git-lfs")
    assert sh(other.clone, "git pull -q; cat model.bin") == "weights"


def test_the_mesh_refuses_a_change_that_brings_lfs(worker: Workers) -> None:
    member = worker(branch="main", via="mesh")
    task = member.client.new("Model")
    commit = sh(
        member.clone,
        "mkdir a; echo '*.bin filter=lfs' > a/.gitattributes; git add .; git commit -qm lfs\n"
        "git rev-parse HEAD",
    )
    with pytest.raises(ChangeRefused, match="Git LFS"):
        member.lander.remote.publish(member.client, task, "branch", commit)


def test_an_interrupted_attempt_still_passes_a_quick_hook(worker: Workers, origin: Path) -> None:
    member = worker(branch="main")
    script(member.clone / ".git/hooks/pre-push", SCANNER)
    checkout = member.begin(member.client.new("Task"))
    sh(checkout.folder, "touch half")
    member.workspace.shell.stopping.set()
    member.end(checkout, Outcome.INTERRUPTED)
    assert branches(origin) == ["main", checkout.branch.name]
