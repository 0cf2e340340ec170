"""No commit that leaves the machine has a secret that the worker knows."""

from __future__ import annotations

import shutil
from random import Random

import pytest

from mesh.observe import masking
from mesh.runs.outcomes import Outcome
from mesh.worker.file_secrets import learn_login
from mesh.worker.git.branches.leaks import find_leak
from mesh.worker.git.clones.process import Git
from mesh.worker.git.clones.repository import Repository
from tests.mesh.worker.git.origins import push_as_person
from tests.mesh.worker.git.projects import clone, sh

pytestmark = pytest.mark.full

KEY = "made-up-4f9a1c77e0b2"
COMMIT = "git add -A; git commit -qm Work"


@pytest.fixture(autouse=True)
def _key(monkeypatch):
    monkeypatch.setenv("MODEL_API_KEY", KEY)
    monkeypatch.setattr(masking, "COPIED", set())


def has_key(repository):
    return KEY in Git(repository)("cat-file", "--batch-all-objects", "--batch")


@pytest.mark.parametrize(
    ("script", "file"),
    [
        ("env > debug.log", "debug.log"),
        (f"echo {KEY} >> shared; {COMMIT}", "shared"),
        (rf"printf '\0%s\0' {KEY} > core; echo 'core -diff' > .gitattributes", "core"),
        # A scan of patches missed a renamed file in trufflehog 4694.
        (f"env > old; {COMMIT}; git mv old 'new é'; {COMMIT}", "new é"),
        (f"git checkout -q --detach; env > debug.log; {COMMIT}", "debug.log"),
        (f"env > debug.log; {COMMIT}; rm .git", "debug.log"),
        (f"touch {KEY}.txt", "(hidden).txt"),
    ],
)
def test_a_file_with_a_secret_stays_local_and_is_named(worker, origin, script, file):
    member = worker(branch="main")
    report = member.do(task := member.client.new("Task"), f"echo cart > cart; {script}")
    assert report.outcome is Outcome.TASK_FAILED and f"{file} had a secret" in report.text
    assert sh(member.clone, "git branch --list 'unpublished/*'") and has_key(member.clone)
    checkout = member.begin(task)
    assert f"{file} had a secret" in checkout.briefing
    assert member.end(checkout).outcome is Outcome.DONE
    member.land()
    assert sh(origin, "git show main:cart main:shared") == "cart\nstart"
    assert not has_key(origin)


@pytest.mark.parametrize(
    "script",
    [
        f"env > debug.log; {COMMIT}; rm debug.log",
        f"git add -A; git commit -qm 'Use {KEY}'",
        # Only the merge itself has it, as in langwatch 6686.
        (
            f"{COMMIT}; git checkout -qb side HEAD^; touch side; {COMMIT}; git checkout -q -; "
            f"git merge -q --no-commit side; env > debug.log; {COMMIT}; rm debug.log; {COMMIT}"
        ),
    ],
)
def test_a_secret_in_the_history_alone_costs_no_attempt(worker, origin, script):
    member = worker(branch="main")
    report = member.do(member.client.new("Task"), f"echo cart > cart; {script}")
    assert report.outcome is Outcome.DONE and "A secret was in" in report.text
    member.land()
    assert sh(origin, "git show main:cart") == "cart" and not has_key(origin)


@pytest.mark.parametrize("via", ["origin", "mesh"])
def test_the_key_stays_through_a_kill_a_takeover_a_rejection_and_a_conflict(
    worker, origin, nodes, via
):
    lander, one, two = (worker(name, branch="main", via=via) for name in ("lander", "one", "two"))
    if via == "mesh":
        lander.take_role()
    person = nodes.client()
    person.call("gate_add", {"name": "read", "human": True})
    task = person.new("Task", set=[["max_retries", 9]])
    leak = f"env > debug.log; {COMMIT}; env > .env.bak"

    def kill(member, script):
        checkout = member.begin(task)
        sh(checkout.folder, f"{script}; {leak}")
        checkout.checkpoint()
        checkout.resources.close()
        member.client.call("release", {"node": task})

    kill(one, "echo one > one")
    kill(one, "echo mine > shared")
    taken = two.begin(task)
    assert "debug.log had a secret" in taken.briefing and (taken.folder / "one").exists()
    two.end(taken)
    person.call("review", {"node": task, "reject": "Try again"})
    two.do(task, f"{leak}; rm debug.log .env.bak; echo two > two")
    other = person.new("Other")
    lander.do(other, "echo theirs > shared")
    for approved in (other, task):
        person.call("review", {"node": approved, "approve": True})
        lander.land()
    assert two.do(task, f"echo both > shared; {leak}").outcome is Outcome.TASK_FAILED
    two.do(task, "true")
    person.call("review", {"node": task, "approve": True})
    lander.land()
    assert sh(lander.clone, f"git show {via}/main:shared {via}/main:one") == "both\none"
    assert not has_key(origin) and not has_key(lander.clone)
    files = (path for path in nodes.members.folder.rglob("*") if path.is_file())
    bundles = [path for path in files if path.read_bytes().startswith(b"# v2 git bundle")]
    assert bool(bundles) == (via == "mesh")
    for path in bundles:
        sh(lander.clone, f"git bundle unbundle {path}")
    assert not has_key(lander.clone)


def test_copied_files_and_stored_logins_have_secrets_too(worker, origin, monkeypatch):
    monkeypatch.delenv("MODEL_API_KEY")
    member = worker(branch="main")
    sh(member.clone, "echo DB_PASSWORD=swordfish > .env; git config mesh.copy .env")
    learn_login({"tokens": {"access_token": KEY}})
    report = member.do(member.client.new("Task"), f"cp .env .env.bak; echo {KEY} > login")
    assert ".env.bak, login had a secret" in report.text and not has_key(origin)


def test_public_values_ordinary_words_and_made_up_keys_land(worker, origin, monkeypatch):
    monkeypatch.setenv("PGPASSWORD", "postgres")
    push_as_person(origin, f"echo {KEY} > example; echo {KEY} > old")
    member = worker(branch="main")
    # Removing a secret was refused in gitleaks 207.
    script = f"cp example new; rm old; echo 'Use postgres' > README; echo sk-{'a1' * 20} > test"
    report = member.do(member.client.new("Task"), script)
    assert report.outcome is Outcome.DONE and "secret" not in report.text


@pytest.mark.skipif(not shutil.which("git-lfs"), reason="needs git-lfs")
def test_the_content_of_a_large_file_is_searched(worker):
    member = worker(branch="main")
    script = "git lfs install --local --skip-repo; git lfs track '*.log'; env > debug.log"
    assert "debug.log had a secret" in member.do(member.client.new("Task"), script).text


@pytest.mark.parametrize("seed", range(5))
def test_any_history_keeps_its_other_files_and_loses_the_key(origin, seed):
    random, folder = Random(seed), clone(origin, "one")
    steps = []
    for number in range(12):
        name = random.choice(("a", "':b c'", "'d\ne'", "shared"))
        edit = random.choice((f"echo {number} > {name}", f"echo {KEY} > {name}", f"rm -f {name}"))
        side = f"git checkout -qb s{number}; touch s{number}; {COMMIT}; git checkout -q main"
        merge = f"{side}; git merge -q --no-ff --no-commit s{number}; " * (random.random() < 0.3)
        steps.append(f"{merge}{edit}; touch n{number}; {COMMIT}")
    sh(folder, "\n".join(steps))
    repository = Repository.open(folder)
    tip = repository.head()
    leak = find_leak(repository, tip, sh(folder, "git rev-parse origin/main"), "Work")
    assert repository.changed_files(tip, leak.clean) == leak.withheld
    assert all(KEY in (folder / name).read_text() for name in leak.withheld)
    sh(folder, f"git push -q origin {leak.clean}:refs/heads/clean")
    assert not has_key(origin)
