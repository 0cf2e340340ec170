"""How many pushes and fetches reach a git server, and the rate that limits the pushes."""

from __future__ import annotations

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from mesh.core.errors import Unavailable
from mesh.worker.clock import Clock
from mesh.worker.git.clones.process import Git, Result
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes import publishing, push_rate
from mesh.worker.git.remotes.push_rate import PushRate, RateReached
from mesh.worker.git.remotes.server_link import ServerLink
from mesh.worker.landing.publishing import Publisher
from tests.mesh.worker.git.deliveries import do_and_land, wait_of
from tests.mesh.worker.git.origins import branches, script
from tests.mesh.worker.git.projects import clone, landed_titles, sh
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full]

#: GitHub's push policy, as quoted in https://github.com/modular/stack-pr/pull/118.
AT_MOST_TWO = (
    '[ "$(echo "$updates" | wc -l)" -le 2 ] || '
    "{ echo 'Pushes can not update more than 2 branches or tags.'; exit 1; }"
)
NEW_COMMIT = "git commit-tree -p main -m other main^{tree}"


class Server:
    """Notes the branches of each push that arrives."""

    def __init__(self, origin):
        self.origin, self._log = origin, origin / "pushes"
        self._log.touch()
        self.rule("true")

    def rule(self, text):
        note = f'updates=$(cat); echo $(echo "$updates" | cut -d/ -f3-) >> {self._log}'
        script(self.origin / "hooks/pre-receive", f"{note}\n{text}")

    @property
    def pushes(self):
        return [sorted(line.split()) for line in self._log.read_text().splitlines()]


@pytest.fixture
def server(origin):
    return Server(origin)


@pytest.fixture
def minute(monkeypatch):
    """Stop the clock by which pushes are counted; calling the result lets a minute pass."""
    now = [time.time()]
    monkeypatch.setattr(Clock, "wall", lambda _: now[0])
    monkeypatch.setattr(push_rate, "_POLL_S", 0.01)
    return lambda minutes=1: now.append(now.pop() + minutes * push_rate.WINDOW_S)


@pytest.fixture
def commands(monkeypatch):
    """The arguments of each git command."""
    seen, run = [], Git.run

    def noting(git, *arguments, **options):
        seen.append(arguments)
        return run(git, *arguments, **options)

    monkeypatch.setattr(Git, "run", noting)
    return seen


@pytest.fixture
def in_background():
    """Run a function in a thread. The worker's stop ends it if the test fails."""
    events = []
    with ThreadPoolExecutor(8) as pool:

        def start(member, function):
            events.append(member.workspace.shell.stopping)
            return pool.submit(function)

        yield start
        for event in events:
            event.set()


def publish(member, name, commit):
    publishing.publish(member.lander.remote, member.client, name, f"mesh/{name}", commit)


def commit_with(member, name):
    return sh(
        member.clone,
        f"git switch -qd main; touch {name}; git add .; git commit -qm {name}; git rev-parse HEAD",
    )


# -- combined pushes -----------------------------------------------------------------------------


@pytest.mark.parametrize("variant", ["merge", "squash", "single branch"])
def test_a_short_task_makes_two_pushes(worker, origin, server, variant):
    member = worker(branch="main", squash=variant == "squash")
    if variant == "single branch":
        sh(member.clone, "git remote set-branches origin main")
    branch = f"mesh/{do_and_land(member, 'task')[:8]}-task"
    assert server.pushes == [[branch], ["main", branch]]
    assert branches(origin) == ["main"]


def test_a_raced_landing_deletes_nothing(worker, origin, server):
    member = worker(branch="main")
    remote, task = member.lander.remote, member.client.new("Task")
    commit = member.do(task, "touch made").done_arguments["commit"]
    onto = remote.fetch(member.client)
    sh(origin, f"git update-ref refs/heads/main $({NEW_COMMIT})")
    assert not remote.push(member.client, commit, onto=onto, task=task, delivered=commit)
    assert len(branches(origin)) == 2
    member.land()
    assert len(server.pushes) == 2, "a race is no reason to stop combining"


def test_a_refused_landing_deletes_nothing_and_blames_the_target(worker, origin, server):
    script(origin / "hooks/update", '[ "$1" != refs/heads/main ] || { echo protected; exit 1; }')
    member = worker(branch="main")
    wait = wait_of(member, do_and_land(member, "task"))
    assert wait["code"] == "target_refused" and "protected" in wait["message"]
    assert "atomic" not in wait["message"] and len(branches(origin)) == 2


@pytest.mark.parametrize("change", ["update-ref $branch $({})", "update-ref -d $branch"])
def test_a_branch_that_changes_during_the_check_is_left_as_it_is(worker, origin, change):
    find = "branch=$(git for-each-ref --format='%(refname)' refs/heads/mesh)"
    member = worker(branch="main", check=f"cd {origin}; {find}; git {change.format(NEW_COMMIT)}")
    task = do_and_land(member, "task")
    assert member.client.stage(task) == "done"
    assert len(branches(origin)) == (1 if "-d" in change else 2)


@pytest.mark.parametrize("kind", ["no atomic", "no deletions", "two branches", "hangs up"])
def test_a_server_that_refuses_combined_pushes_gets_them_apart(worker, origin, server, kind):
    if kind == "no atomic":
        sh(origin, "git config receive.advertiseAtomic false")
    elif kind == "no deletions":
        sh(origin, "git config receive.denyDeletes true")
    else:
        server.rule(
            AT_MOST_TWO.replace("exit 1", "kill -9 $PPID; exit 1")
            if kind == "hangs up"
            else AT_MOST_TWO
        )
    member = worker(branch="main")
    for title in ("first", "second"):
        before, checkout = len(server.pushes), member.begin(member.client.new(title))
        sh(checkout.folder, f"touch {title}")
        checkout.checkpoint()
        member.end(checkout)
        member.land()
        member.land()
    assert landed_titles(origin) == ["first", "second"]
    assert len(branches(origin)) == (5 if kind == "no deletions" else 1)
    assert [push for push in server.pushes[before:] if "main" in push] == [["main"]]


def test_more_branches_than_one_push_may_have_are_all_deleted(worker, origin, server):
    member = worker(branch="main")
    task = member.client.new("Task")
    member.do(task, "touch made")
    sh(origin, f"for n in 1 2 3 4 5 6 7; do git branch mesh/{task[:8]}-$n.checkpoint main; done")
    server.rule(AT_MOST_TWO)
    member.land()
    assert branches(origin) == ["main"] and max(map(len, server.pushes)) == 5


@pytest.mark.parametrize("refuser", [None, "pre-receive", "update"])
def test_branches_that_wait_go_in_one_push_and_a_refusal_blames_only_its_own(
    worker, server, minute, in_background, refuser
):
    member, origin = worker(branch="main", push_rate=1), server.origin
    commits = {name: commit_with(member, name) for name in ("first", "a", "secret", "b")}
    publish(member, "first", commits.pop("first"))
    if refuser == "update":
        script(origin / "hooks/update", '! git cat-file -e "$3:secret"')
    elif refuser:
        server.rule('! echo "$updates" | grep -q "secret$"')
    jobs = {n: in_background(member, partial(publish, member, n, c)) for n, c in commits.items()}
    wait_until(lambda: len(member.client.lines) == 3)
    assert "at most 1 time a minute" in member.client.lines[0] and len(server.pushes) == 1
    wait_until(lambda: minute() or all(job.done() for job in jobs.values()))
    assert server.pushes[1] == ["mesh/a", "mesh/b", "mesh/secret"]
    failed = {name: job.exception().code for name, job in jobs.items() if job.exception()}
    assert failed == ({"secret": "change_refused"} if refuser else {})
    assert {"mesh/a", "mesh/b"} < set(branches(origin))
    assert refuser or len(server.pushes) == 2


# -- the rate ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("url", "rate"),
    [
        ("https://github.com/a/b.git", 6),
        ("https://x-access-token:t@GitHub.com/a/b", 6),
        ("git@github.com:a/b.git", 6),
        ("git@github.com-work:a/b.git", 6),
        ("ssh://git@ssh.github.com:443/a/b.git", 6),
        ("https://github.com.example.org/a/b", 0),
        ("https://example.org/github.com/a/b", 0),
        ("/srv/github.com/a/b.git", 0),
    ],
)
def test_only_github_has_a_rate_by_default(url, rate):
    assert push_rate.default_for(url) == rate


def test_the_default_follows_the_address_for_pushes_and_zero_turns_it_off(worker):
    sh(worker().clone, "git config url.git@github.com:.pushInsteadOf /")
    assert worker(branch="main").lander.remote.rate.per_minute == 6
    assert worker(branch="main", push_rate=0).lander.remote.rate.per_minute == 0


def test_a_landing_that_waits_says_so_and_then_lands(worker, server, minute, in_background):
    member = worker(branch="main", push_rate=1)
    task = member.client.new("Task", set=[["max_retries", 0]])
    member.do(task, "touch made")
    landing = in_background(member, member.land)
    wait_until(lambda: member.client.show(task)["wait"]["code"] == "push_rate")
    assert not member.client.show(task)["wait"]["needs_person"] and len(server.pushes) == 1
    minute()
    landing.result(60)
    assert member.client.stage(task) == "done" and len(server.pushes) == 2


def test_a_task_that_is_cancelled_during_the_wait_does_not_land(
    worker, origin, minute, in_background
):
    member = worker(branch="main", push_rate=1)
    task = member.client.new("Task")
    member.do(task, "touch made")
    landing = in_background(member, member.land)
    wait_until(lambda: member.client.show(task)["wait"]["code"] == "push_rate")
    member.client.call("cancel", {"node": task})
    minute()
    landing.result(60)
    assert landed_titles(origin) == []


def test_a_stop_ends_the_wait_and_the_next_process_shares_the_budget(
    worker, origin, server, minute, in_background
):
    member = worker(branch="main", push_rate=1)
    member.do(member.client.new("First"), "touch first")
    task = member.client.new("Second")
    job = in_background(member, partial(member.do, task, "touch second"))
    wait_until(lambda: any("its push waits" in line for line in member.client.lines))
    member.workspace.shell.stopping.set()
    job.result(60)
    assert member.client.stage(task) == "landing"
    later = worker(branch="main", push_rate=1)
    step = in_background(later, partial(Publisher(later.lander.remote).step, later.client))
    wait_until(lambda: later.client.show(task)["wait"]["code"] == "push_rate")
    assert len(server.pushes) == 1
    minute()
    step.result(60)
    assert len(branches(origin)) == 3 and wait_of(later, task)["code"] == "queued"


def test_a_commit_that_is_being_landed_is_not_published_behind_its_lander(worker, origin):
    member = worker(branch="main")
    task = member.client.new("Task")
    sh(member.clone, "git remote set-url origin /nowhere")
    commit = member.do(task, "touch made").done_arguments["commit"]
    sh(member.clone, f"git remote set-url origin {origin}")
    publisher = Publisher(member.lander.remote)
    member.client.call("landing_claim", {"node": task, "commit": commit})
    publisher.step(member.client)
    assert branches(origin) == ["main"]
    member.client.call("landing_release", {"node": task})
    publisher.step(member.client)
    assert len(branches(origin)) == 2


def test_checkpoints_leave_half_of_the_rate_and_are_skipped(worker, server, minute, commands):
    member = worker(branch="main", push_rate=4)
    checkout = member.begin(member.client.new("Long"))
    for number in range(4):
        sh(checkout.folder, f"touch {number}")
        commands.clear()
        checkout.checkpoint()
    assert len(server.pushes) == 2 and not commands and not member.client.lines
    minute()
    checkout.checkpoint()
    member.end(checkout)
    member.land()
    assert len(server.pushes) == 5


def test_a_push_that_git_holds_back_is_not_counted(worker, minute):
    member = worker(branch="main", push_rate=1)
    remote = member.lander.remote
    stale = commit_with(member, "stale")
    assert not remote.push(member.client, stale, onto=stale)
    assert not remote.rate.is_reached()


def test_a_push_that_finds_no_server_is_not_counted(worker, minute, monkeypatch):
    member = worker(branch="main", push_rate=1)
    link, error = member.lander.remote.link, "fatal: Could not resolve host: git.example"
    monkeypatch.setattr(ServerLink, "run_locked", lambda *_: Result(128, "", error))
    with pytest.raises(Unavailable):
        link.require(link.pusher.move(commit_with(member, "new"), "mesh/new"))
    assert not link.rate.is_reached()


def test_a_damaged_count_or_a_clock_that_is_set_back_stops_no_push(origin, minute):
    rate = PushRate(Repository.open(clone(origin, "one")), "a/b", 1)
    rate.stopping.set()
    for _ in range(2):
        with rate.reserved(), rate.counted():
            pass
        with pytest.raises(RateReached), rate.reserved():
            pass
        minute(-60)
    minute(60)
    for text in ("", "[1,", "7", "[null]", '["nan"]'):
        next(rate.repository.state.glob("pushes-*")).write_text(text)
        assert not rate.is_reached()


# -- fetches and processes -----------------------------------------------------------------------


def test_threads_share_only_a_fetch_that_began_after_they_asked(origin, monkeypatch):
    repository = Repository.open(clone(origin, "one"))
    link, run, lock = ServerLink(repository, "origin"), Git.run, Repository.lock
    fetches, asked, go_on = [], [], threading.Event()

    def slow_fetch(git, *arguments, **options):
        result = run(git, *arguments, **options)
        if arguments[0] == "fetch":
            fetches.append(arguments)
            assert go_on.wait(60)
        return result

    monkeypatch.setattr(Git, "run", slow_fetch)
    monkeypatch.setattr(Repository, "lock", lambda *a, **k: asked.append(a) or lock(*a, **k))
    with ThreadPoolExecutor(6) as pool:
        pool.submit(link.fetch, "main")
        wait_until(lambda: fetches)
        tip = sh(origin, f"git update-ref refs/heads/main $({NEW_COMMIT}); git rev-parse main")
        later = [pool.submit(lambda: link.fetch("main") or link.known("main")) for _ in range(5)]
        wait_until(lambda: len(asked) == 6)
        go_on.set()
    assert [job.result() for job in later] == [tip] * 5 and len(fetches) == 2


def test_the_commands_of_a_landing_do_not_grow_with_the_waiting_branches(worker, origin, commands):
    member, counts = worker(branch="main"), []
    remote, client = member.lander.remote, member.client
    for waiting in (0, 1, 200):
        create = "".join(f"create refs/heads/mesh/w{waiting}-{n} main\n" for n in range(waiting))
        Git(origin)("update-ref", "--stdin", stdin=create)
        task = client.new(f"Task {waiting}")
        commit = member.do(task, f"touch {waiting}").done_arguments["commit"]
        commands.clear()
        assert remote.push(client, commit, onto=remote.fetch(client), task=task, delivered=commit)
        remote.clean_up(task, commit, delivered=commit)
        counts.append(len(commands))
    assert counts[1] == counts[2]


def test_a_publishers_step_fetches_once_and_an_idle_one_runs_nothing(worker, origin, commands):
    member = worker(branch="main")
    publisher = Publisher(member.lander.remote)
    publisher.step(member.client)
    sh(member.clone, "git remote set-url origin /nowhere")
    for title in "abc":
        member.do(member.client.new(title), f"touch {title}")
    sh(member.clone, f"git remote set-url origin {origin}")
    commands.clear()
    publisher.step(member.client)
    assert len(branches(origin)) == 4 and [it[0] for it in commands].count("fetch") == 1
    publisher.step(member.client)
    commands.clear()
    publisher.step(member.client)
    assert not commands
