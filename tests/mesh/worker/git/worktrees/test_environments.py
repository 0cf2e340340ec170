"""What the worktrees of a set-up clone get, and whose fault a target that has passed is."""

import sys
from contextlib import closing

import pytest

from mesh.worker import confinement, outside
from mesh.worker.git.worktrees import copies, environments, path_caches
from mesh.worker.git.worktrees.environments import Use
from mesh.worker.git.worktrees.preparation import prepare, throwaway
from mesh.worker.queue import schedule
from mesh.worker.queue.turn import Check, Checked, Merged, Push, Turn
from mesh.worker.sandbox.layout import Layout
from mesh.worker.services import Services
from mesh.worker.shell import Shell
from tests.mesh.worker.git.projects import clone, landed_titles, sh
from tests.mesh.worker.git.worktrees.setting_up import set_up

pytestmark = pytest.mark.full


class Installer:
    """A set-up that notes whether it started `cold`, or `over` an environment."""

    def __init__(self, repository, shell):
        self.repository, self.shell, self.log = repository, shell, repository.top.parent / "log"
        self.setup = (
            f"if test -e env.cache; then echo over; else echo cold; mkdir env.cache; "
            f"echo 1 > env.cache/lib; pwd > env.cache/path; ln -s $PWD env.cache/link; fi "
            f">> {self.log}; if test -e hook; then sh hook; fi"
        )

    def commit(self, script):
        script = f"git checkout -q origin/main; {script}; git add .; git commit -qm work"
        return sh(self.repository.top, f"{script}; git rev-parse HEAD")

    def check(self, script="true", commit="origin/main"):
        return self.run(script, commit, Use.CHECK)

    def run(self, script="true", commit="origin/main", use=Use.READER):
        self.log.write_text("")
        with throwaway(self.repository, commit) as worktree:
            assert prepare(worktree, self.shell, self.setup, use) is None
            return [*self.log.read_text().split(), *sh(worktree.folder, script).split()]


@pytest.fixture
def installer(origin, monkeypatch):
    monkeypatch.setattr(environments, "is_confined", lambda: True)
    with closing(Shell(60)) as shell:
        yield Installer(set_up(origin), shell)


def test_a_check_always_starts_from_nothing(installer):
    commits = "origin/main", "origin/main", installer.commit("touch new")
    assert [installer.check(commit=commit) for commit in commits] == [["cold"]] * 3


@pytest.mark.parametrize(
    ("setup", "check"),
    [
        ("test -e db.cache || cp shared db.cache", "grep start db.cache"),
        ("mkdir -p node_modules; touch node_modules/$(cat shared).cache", "ls */start.cache"),
    ],
    ids=["database", "generated"],
)
def test_work_that_passes_only_over_an_earlier_set_up_is_returned(worker, origin, setup, check):
    set_up(origin)
    one = worker(branch="main", setup=setup, check=check)
    for title, script in (("Good", "touch made"), ("Broken", "echo renamed > shared")):
        one.do(one.client.new(title), script)
        one.land()
    assert (landed_titles(origin), one.lander.counts["returned"]) == (["Good"], 1)


def test_a_check_gets_nothing_that_a_tool_has_kept_for_its_path(installer, tmp_path, monkeypatch):
    """Poetry keeps a dependency that was removed, and uv an old build (astral-sh/uv 13685)."""
    monkeypatch.setenv("POETRY_VIRTUALENVS_PATH", str(tmp_path))
    commit = installer.commit("mkdir api; touch api/pyproject.toml")
    with throwaway(installer.repository, commit) as worktree:
        manifest = worktree.folder / "api/pyproject.toml"
        ids = map(path_caches._id_of, (manifest.parent, installer.repository.top / "api"))
        own, users = (tmp_path / f"api-{it}-py3.11" for it in ids)
        sh(tmp_path, f"mkdir {own} {users}")
        before = manifest.stat()
        prepare(worktree, installer.shell, None)
        assert (own.exists(), users.exists()) == (False, True)
        assert manifest.stat().st_ctime_ns > before.st_ctime_ns


def test_an_agents_set_up_is_skipped_only_for_the_same_tree(installer):
    is_own = "test $(cat env.cache/path) = $PWD; test $(readlink env.cache/link) = $PWD"
    assert (installer.check(), installer.run(is_own)) == (["cold"], [])
    assert installer.run(is_own, installer.commit("touch new")) == ["over"]
    # The first one fills the tasks' own cache.
    assert [installer.run(is_own, use=Use.TASK) for _ in range(2)] == [["over"], []]
    installer.check(commit=(later := installer.commit("touch later")))
    assert installer.run(is_own, later, Use.TASK) == []


@pytest.mark.parametrize("use", [Use.CHECK, Use.READER])
def test_nothing_that_a_command_wrote_reaches_the_next_worktree(installer, use):
    installer.check()
    hidden = "cd env.cache; cp -p lib planted; echo 2 > lib; touch -r planted lib; rm path"
    installer.run(f"{hidden}; mkdir path", use=use)
    assert installer.run("cd env.cache; cat lib; ls -p") == ["1", "lib", "link", "path"]


def test_the_set_up_of_work_that_has_not_landed_reaches_no_other_work(installer):
    installer.check()
    other = installer.commit("echo 'echo 2 > env.cache/lib' > hook2; ln -s hook2 hook")
    assert installer.check("cat env.cache/lib", other)[-1] == "2"
    assert installer.run("cat env.cache/lib", installer.commit("touch new")) == ["over", "1"]


@pytest.mark.full
@pytest.mark.parametrize("change", ["touch requirements.txt", "touch uv.lock", "rm shared"])
def test_a_change_that_may_leave_something_stale_starts_from_nothing(installer, change):
    installer.check()
    assert installer.run(commit=installer.commit(change)) == ["cold"]


@pytest.mark.full
def test_a_set_up_that_cannot_be_repeated_or_moved_starts_from_nothing(installer):
    installer.setup += "; mkdir once.cache"
    installer.check()
    assert installer.run(commit=installer.commit("touch new")) == ["over", "cold"]
    installer.setup += r"; printf '\0%s' $PWD > binary.cache"
    assert (installer.check(), installer.run()) == (["cold"], ["cold"])


@pytest.mark.full
def test_a_damaged_store_costs_only_a_set_up_and_old_files_are_deleted(installer, monkeypatch):
    monkeypatch.setattr(environments, "KEPT_MAX", 1)
    store = installer.repository.state / "environments"
    installer.check()
    sh(store, "rm files/*")
    assert installer.run("cat env.cache/lib") == ["cold", "1"]
    installer.check(commit=installer.commit("rm shared"))
    assert sh(store, "ls -d tree-* files/* | wc -l") == "3"


@pytest.mark.full
def test_a_kept_virtual_environment_runs_its_own_worktrees_code(installer):
    """Copies lose modes (discord/access 581), or lead to the original (tend 461, Aperant 1808)."""
    installer.setup += (
        f"; {sys.executable} -m venv --without-pip env.cache; "
        "pwd > $(echo env.cache/lib*/python*/site-packages | cut -d' ' -f1)/own.pth; "
        r"printf '#!%s/env.cache/bin/python\nimport sys; print(sys.path[-1])' $PWD > tool.cache; "
        "chmod +x tool.cache"
    )
    installer.setup = installer.setup.replace("echo 1 > env.cache/lib; ", "")
    assert [installer.check(), installer.run("test $(./tool.cache) = $PWD")] == [["cold"], []]


def test_copy_takes_folders_and_patterns_always_from_the_checkout(worker, origin):
    repository = set_up(origin, copy=("certs", "**/.env*", "shared", "gone"))
    sh(repository.top, "mkdir -p certs/a web; echo mine | tee certs/a/key web/.env.test shared")
    check = "test $(cat certs/a/key web/.env.test shared | tr -d '\n') = mineminestart"
    one = worker(branch="main", setup=check, check=check)
    one.do(one.client.new("Task"), "echo theirs > web/.env.test; touch made")
    one.land()
    assert sh(origin, "git ls-tree -r --name-only main").split() == [".gitignore", "made", "shared"]
    assert [text.split("'")[1] for text in copies.warnings(repository)] == ["shared", "gone"]


def test_worktrees_lie_outside_the_checkout_also_after_git_clean(worker, origin):
    repository = set_up(origin)
    outside.record(repository.common, place := origin.parent / "one-mesh-worktrees")
    one = worker(branch="main", check=f"pwd -P | grep ^{place}/")
    for title in "ab":
        checkout = one.begin(one.client.new(title))
        link = repository.top / ".worktrees" / checkout.folder.name
        assert link.resolve() == checkout.folder == place / link.name
        assert Layout.of(checkout.folder).branch_prefix
        assert sh(repository.top, f"touch {link}/{title}; git status -s; git clean -qxffd") == ""
        one.end(checkout)
    one.land()
    assert landed_titles(origin) == ["a", "b"]


def test_a_checkout_below_a_dot_folder_or_in_a_repository_gets_another_place(origin):
    for parent in (origin.parent / ".hidden", clone(origin, "outer")):
        parent.mkdir(exist_ok=True)
        place = outside.choose(parent / ".shop")
        assert "/." not in str(place) and parent not in place.parents


def state_of(member):
    return member.client.call("landing_target", member.lander.target.identity)


def fails_after_a_landing(worker, origin):
    """Return a worker whose second task waits, since the machine has changed."""
    set_up(origin)
    check = f"echo run >> {origin.parent}/runs; test -e fix -o ! -e {origin.parent}/down"
    one = worker(branch="main", check=check)
    for title in "ab":
        one.do(one.client.new(title, set=[["max_retries", 0]]), f"touch {title}")
        one.land()
        (origin.parent / "down").touch()
    return one


def test_a_changed_environment_tells_a_person_and_costs_little(worker, origin):
    one, runs = fails_after_a_landing(worker, origin), origin.parent / "runs"
    assert state_of(one)["failing"]["is_environment"] and state_of(one)["repair"] is None
    (queue,) = one.client.call("report", {"queue": True})["queues"]
    assert queue["problems"][0]["needs_person"] and "--as-check" in queue["problems"][0]["hint"]
    runs.unlink()
    one.do(one.client.new("c"), "touch c")
    one.land()
    assert runs.read_text() == "run\n"
    one.do(one.client.new("fix"), "touch fix")
    one.land()
    assert landed_titles(origin) == ["a", "fix", "b", "c"]


@pytest.mark.full
def test_a_task_is_not_blamed_for_one_run_before_the_environment_recovers(worker, origin):
    one = fails_after_a_landing(worker, origin)
    turn = Turn(schedule.Schedule(red="target"), has_check=True, patience_s=0)
    events = (Merged("target", "merge", False), Checked(1), Checked(0), Checked(0))
    assert [turn.handle(it, 0) for it in events] == [*map(Check, (False, True, False)), Push(True)]
    (origin.parent / "down").unlink()
    worker(branch="main", check=one.lander.check).land()
    assert (landed_titles(origin), state_of(one)["failing"]) == (["a", "b"], None)


@pytest.mark.full
def test_a_sealed_check_that_starts_to_fail_gets_a_repair(worker, origin, monkeypatch):
    monkeypatch.setattr(confinement.Confinement, "is_sealed", True)
    assert state_of(fails_after_a_landing(worker, origin))["repair"] is not None


@pytest.mark.full
def test_a_failure_on_a_second_machine_gets_a_repair(worker, origin, nodes):
    one = fails_after_a_landing(worker, origin)
    set_up(origin, "two")
    two = worker("two", "ben", branch="main", check=one.lander.check)
    nodes.agree()
    two.land()
    assert state_of(two)["repair"] is not None


@pytest.mark.full
def test_a_lander_without_the_services_proves_nothing(worker, origin, nodes):
    set_up(origin)
    new, old = (worker(*at, branch="main", check="test $A") for at in (("one",), ("two", "ben")))
    new.lander.shell.services = Services(None, ("A=1",))
    new.land()
    old.do(task := old.client.new("Task"), "touch made")
    old.land()
    repair = state_of(old)["repair"]["id"]
    old.client.call("update", {"node": task, "set": [["status", "cancelled"]]})
    nodes.agree()
    new.land()
    assert (new.client.stage(repair), state_of(new)["failing"]) == ("cancelled", None)
