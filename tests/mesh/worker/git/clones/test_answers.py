"""What is answered from memory, or without a checkout, is what git would answer."""

from __future__ import annotations

from contextlib import closing
from random import Random

import pytest

from mesh.worker.git.branches import trailers
from mesh.worker.git.clones.process import Git
from mesh.worker.git.clones.repository import Repository
from mesh.worker.landing.settings import mergers
from mesh.worker.shell import Shell
from tests.mesh.worker.git.projects import clone, sh
from tests.tiers import tiered

pytestmark = pytest.mark.integration

NAMES = ("a", "a/b", "b", "b.lock", "b.c", "é", "x..y", "c^", "main")
STEPS = (
    "git commit -q --allow-empty -m $RANDOM_WORD",
    "git branch -f $NAME",
    "git branch -D $NAME",
    "git symbolic-ref refs/heads/$NAME refs/heads/main",
    "git pack-refs --all",
    "git reset -q --hard HEAD~",
    "git reflog expire --expire=now --all; git gc -q --prune=now",
    "git config --add mesh.copy $RANDOM_WORD",
    "git config include.path more",
    "git config includeIf.onbranch:main.path more",
    "git config -f .git/more mesh.copy $RANDOM_WORD",
)


@pytest.fixture
def repository(origin):
    return Repository.open(clone(origin, "one"))


@pytest.fixture
def commands(monkeypatch):
    """The arguments and the result of each git process."""
    run, seen = Git.run, []

    def noted(git, *arguments, **options):
        seen.append((arguments, run(git, *arguments, **options)))
        return seen[-1][1]

    monkeypatch.setattr(Git, "run", noted)
    return seen


@pytest.mark.parametrize("seed", tiered(range(40), quick=1, full=4))
def test_answers_follow_every_change_of_the_clone(repository, seed):
    random, git, commits = Random(seed), repository.git, [repository.head()]
    for step in range(30):
        name = random.choice(NAMES)
        script = f"({random.choice(STEPS)}) || true"
        sh(repository.top, script, NAME=random.choice(NAMES[:-1]), RANDOM_WORD=f"w{step}")
        commits.append(git("rev-parse", "HEAD"))
        one, other = random.choices(commits, k=2)
        asked = git.run("rev-parse", "-q", "--verify", f"refs/heads/{name}^{{commit}}").output
        assert repository.resolve(f"refs/heads/{name}") == (asked.strip() or None)
        assert repository.has(one) == git.succeeds("cat-file", "-e", one)
        if repository.has(one) and repository.has(other):
            is_ancestor = git.succeeds("merge-base", "--is-ancestor", other, one)
            assert repository.contains(one, other) == is_ancestor
        assert repository.tree_of(commits[-1]) == git("rev-parse", "HEAD^{tree}")
        assert repository.setting("mesh.copy") == (
            git.run("config", "--get-all", "mesh.copy").output.split()
        )


def test_an_answer_about_objects_is_remembered_but_not_that_one_is_missing(
    origin, repository, commands
):
    other, old = clone(origin, "two"), repository.head()
    new = sh(other, "git commit -q --allow-empty -m New; git push -q; git rev-parse HEAD")
    assert not repository.contains(new, old)
    sh(repository.top, "git fetch -q")
    commands.clear()
    assert repository.contains(new, old) and repository.contains(new, old)
    assert len(commands) == 1


def land(repository, key):
    sh(repository.top, f"git commit -q --allow-empty -m Work -m 'Mesh-Task: {key}'")
    return repository.head()


def test_each_message_is_read_once_even_by_another_process(repository, commands):
    landed = [land(repository, f"t/{number}") for number in range(5)]
    assert trailers.find_landing(repository, landed[-1], "t/1") == (landed[1], landed[1])
    later, tip = Repository.open(repository.top), land(repository, "u/1")
    commands.clear()
    assert trailers.find_landing(later, tip, "v/1") is None
    assert trailers.find_landing(later, tip, "t/0") == (landed[0], landed[0])
    listings = [result for arguments, result in commands if arguments[0] != "cat-file"]
    assert sum(result.output.count("Mesh-Task") for result in listings) == 1


def test_a_landing_counts_only_while_the_tip_contains_it(repository):
    first = land(repository, "t/1")
    assert trailers.find_landing(repository, first, "t/1") == (first, first)
    sh(repository.top, "git reset -q --hard HEAD~; git commit -q --allow-empty -m Other")
    assert trailers.find_landing(repository, repository.head(), "t/1") is None
    sh(repository.top, "git reflog expire --expire=now --all; git gc -q --prune=now")
    again = land(repository, "t/1")
    assert trailers.find_landing(repository, again, "t/1") == (again, again)


def test_a_damaged_index_is_built_again(repository):
    landed = land(repository, "t/1")
    (repository.state / "landings.db").write_bytes(b"damaged" * 1_000)
    for _ in range(2):
        assert trailers.find_landing(repository, landed, "t/1") == (landed, landed)
    assert (repository.state / "landings.db").read_bytes().startswith(b"SQLite")


APART, SAME = ("sed -i 1s/$/x/ f", "sed -i 9s/$/y/ f"), ("echo x >> f", "echo y >> f")


@pytest.mark.parametrize(
    "case",
    [
        ("", "", ("touch x", "touch y"), None, False),
        ("* binary", "", ("touch x", "touch y"), None, False),
        ("", "", APART, None, False),
        ("", "f binary", APART, None, False),
        ("f binary", "", APART, ["f"], True),
        ("", "f merge=union", SAME, ["f"], True),
        ("f merge=union", "", SAME, None, True),
    ],
)
def test_a_merge_obeys_the_attributes_of_its_base(repository, commands, case):
    committed, uncommitted, sides, conflicts, has_checkout = case
    script = f"""
        seq 9 > f; echo '{committed}' > .gitattributes; git add .; git commit -qm base; git tag base
        {sides[0]}; git add .; git commit -qm ours; git tag ours; git reset -q --hard base
        {sides[1]}; git add .; git commit -qm theirs; echo '{uncommitted}' > .gitattributes
    """
    sh(repository.top, script)
    with closing(Shell()) as shell, closing(mergers(repository, shell, None, None)(0)) as merger:
        merge = merger.merge(repository.resolve("ours"), repository.head())
    assert any("worktree" in arguments for arguments, _ in commands) == has_checkout
    if conflicts:
        assert merge == conflicts
    else:
        real = "git checkout -q .; git checkout -q ours; git merge -q main; git rev-parse @^{tree}"
        assert repository.tree_of(merge) == sh(repository.top, real).split()[-1]


def test_a_task_starts_few_git_processes_and_needs_no_checkout_to_land(worker, commands):
    member = worker(branch="main")
    for name in ("first", "second"):
        commands.clear()
        member.do(member.client.new(name), f"touch {name}.txt")
        member.land()
    assert member.lander.counts == {"landed": 2}
    assert sum("worktree" in words and "add" in words for words, _ in commands) == 1
    assert len(commands) <= 110
