"""What running workers take from a changed project file, and what waits for a person."""

import pytest
from attrs import define

from mesh.core.errors import Precondition
from mesh.features.reporting.problems import setup_needed
from mesh.worker.git.clones.repository import Repository
from mesh.worker.project import acceptance
from mesh.worker.project.changes import followed
from mesh.worker.project.clone import CloneSettings
from mesh.worker.project.file import PATH, parse, parse_leniently
from mesh.worker.project.follower import Follower
from mesh.worker.project.reconfiguration import follow_in_lander, follow_in_workspace
from tests.mesh.worker.git.projects import Worker, clone, landed_titles, sh

pytestmark = pytest.mark.full


FILE = 'target = "main"\ncheck = "test ! -e bad"\nprotect = ["ci/**"]\n'
SANDBOX = '[sandbox]\nhosts = ["a.example"]\n'
LAX = FILE.replace("test ! -e bad", "true")


def writing(text):
    return f"mkdir -p .mesh; cat > {PATH} <<'END'\n{text}END\n"


def push(origin, text, script=None):
    folder = origin.parent / "person"
    folder = folder if folder.exists() else clone(origin, "person")
    change = script or writing(text)
    sh(folder, f"git pull -q\n{change}\ngit add -A; git commit -qm change; git push -q")


@define
class Site:
    """A clone that is set up, with a worker that follows the file."""

    worker: Worker
    follower: Follower
    notes: list

    def value(self, name):
        return CloneSettings.read(self.worker.clone).value(name)

    def fetch(self):
        self.follower.catch_up(self.worker.client, fetches=True)

    def do(self, title, script):
        self.worker.do(task := self.worker.client.new(title), script)
        self.land()
        return task

    def land(self):
        self.worker.landing.step(self.worker.client)

    def accept(self):
        repository = self.worker.workspace.repository
        tip = self.follower.remote.fetch(self.worker.client)
        acceptance.accept(repository, parse(acceptance.file_at(repository, tip)), commit=tip)

    def reported(self):
        causes = self.worker.client.call("report", {})["causes"]
        return [cause for cause in causes if cause["code"] == "setup_needed"]


@pytest.fixture
def site(worker, origin, nodes):
    def make(text=FILE, *, is_pushed=True, node="anna"):
        if is_pushed:
            push(origin, text)
        acceptance.accept(Repository.open(clone(origin, node)), parse(text))
        settings, notes = CloneSettings.read(origin.parent / node), []
        options = {"check": settings.text("check"), "protect": settings.protect}
        one = worker(node, node, branch="main", **options)
        home = nodes.by_name[node].context.node.home.path
        follower = Follower(one.lander.remote, settings, home, notes.append)
        follow_in_workspace(follower, one.workspace)
        follow_in_lander(follower, one.landing)
        return Site(one, follower, notes)

    return make


def test_a_pushed_check_judges_the_delivery_that_already_waits(site, origin):
    here = site(LAX)
    here.worker.do(task := here.worker.client.new("bad"), "touch bad")
    push(origin, FILE)
    here.land()
    assert "test ! -e bad" in here.worker.client.show(task)["failure"]
    assert (landed_titles(origin), here.reported()) == ([], [])


def test_a_check_that_changes_during_a_run_is_run_again(site, origin, tmp_path):
    (tmp_path / "push").write_text(
        f"cd {origin.parent}/person\n{writing(FILE)}git commit -qam strict; git push -q"
    )
    here = site(FILE.replace("test ! -e bad", f"sh {tmp_path}/push"))
    here.do("bad", "touch bad")
    assert (landed_titles(origin), here.value("check")) == ([], "test ! -e bad")


def test_the_next_task_and_merge_get_what_is_followed(site, origin):
    here = site()
    push(
        origin, f'{FILE}setup = "touch s.cache"\nsquash = true\ncheck-timeout = 77\nstack = true\n'
    )
    here.do("task", "cp s.cache made")
    assert sh(origin, "git log -1 --format=%s main") == "task"
    workspace = here.worker.workspace
    assert (workspace.shell.timeout_s, workspace.task_filter["stack"]) == (77, "main")


def test_a_task_that_edits_the_file_gains_nothing_until_a_person_approves(site, origin):
    here, text = site(FILE + SANDBOX), LAX + SANDBOX.replace("a.example", "b.example")
    client = here.worker.client
    broken = here.do("broken", f"{writing(text)}touch bad")
    assert "test ! -e bad" in client.show(broken)["failure"]
    task = here.do("lax", writing(text))
    here.fetch()
    assert (client.stage(task), here.value("check")) == ("review", "test ! -e bad")
    client.nodes.client().call("review", {"node": task, "approve": True})
    here.land()
    here.fetch()
    assert (client.stage(task), here.value("check")) == ("done", "true")
    assert here.value("sandbox.hosts") == ("a.example",)


def test_a_lander_that_is_not_set_up_holds_such_a_task_too(site, worker):
    here, other = site(), worker("other", branch="main", check="true")
    here.worker.do(task := here.worker.client.new("lax"), writing(LAX))
    other.land()
    assert other.client.stage(task) == "review"


@pytest.mark.parametrize("squash", [False, True])
def test_an_unapproved_landing_is_not_followed_even_below_a_persons_change(
    site, worker, origin, squash
):
    here, other = site(), worker("other", branch="main", squash=squash)
    other.do(task := other.client.new("lax"), writing(LAX))
    other.land()
    push(origin, f"{LAX}stack = true\n")
    here.fetch()
    assert (here.value("check"), here.value("stack")) == ("test ! -e bad", False)
    assert task[:8] in here.reported()[0]["message"]
    here.accept()
    here.fetch()
    assert (here.follower.settings.value("check"), here.reported()) == ("true", [])


def test_a_task_cannot_borrow_the_approval_of_another(site, worker, origin):
    here, other = site(), worker("other", branch="main", squash=True)
    approved = here.do("ci", "mkdir ci; touch ci/a")
    other.client.nodes.client().call("review", {"node": approved, "approve": True})
    here.land()
    sh(other.clone, f"git pull -q\n{writing(LAX)}git commit -qam 'Lax\n\nMesh-Task: {approved}'")
    sh(other.clone, "git push -q")
    here.fetch()
    assert here.value("check") == "test ! -e bad"


def test_after_a_revert_changes_are_followed_again(site, worker, origin):
    here, other = site(), worker("other", branch="main")
    other.do(other.client.new("lax"), writing(LAX))
    other.land()
    for text in (FILE, f"{FILE}stack = true\n"):
        push(origin, text)
        here.fetch()
    assert (here.value("stack"), here.reported()) == (True, [])


def test_a_wider_sandbox_waits_and_every_machine_is_told(site, origin, nodes):
    here = site(FILE + SANDBOX, node="ben")
    repository = here.worker.workspace.repository
    wider = f'{LAX}copy = [".env"]\n[sandbox]\nhosts = ["b.example"]\nread = ["~/.ssh"]\n'
    push(origin, wider)
    here.fetch()
    assert (here.value("check"), repository.setting("mesh.allowHost")) == ("true", ["a.example"])
    assert repository.setting("mesh.allowRead") == repository.setting("mesh.copy") == []
    nodes.run(setup_needed.publish, nodes.by_name["ben"].context.node)
    nodes.agree()
    causes = nodes.client().call("report", {})["causes"]
    assert [cause["by"] for cause in causes if cause["code"] == "setup_needed"] == ["ben"]
    grants = {g.name: g.needs_person for g in acceptance.grants(repository, parse(wider))}
    assert grants == {"copy": True, "sandbox.hosts": False, "sandbox.read": True}
    acceptance.accept(repository, parse(LAX + SANDBOX))
    here.fetch()
    assert "copy, sandbox.read" in here.reported()[0]["message"], "what --yes has left out"
    here.accept()
    assert (repository.setting("mesh.allowHost"), here.reported()) == (["b.example"], [])
    here.fetch()
    assert "restart" in here.reported()[0]["hint"]
    here.follower.close()
    assert here.reported() == []


@pytest.mark.parametrize(
    ("script", "said"),
    [
        (writing(f"{LAX}stack = maybe\n"), "line 4"),
        (writing(f'{LAX}wrap = "x"\n'), "line 4"),
        (writing(FILE.replace("check", "chek")), "did you mean check?"),
        (writing(""), "target"),
        (f"rm {PATH}", "has lost"),
        (f"rm {PATH}; ln -s ../shared {PATH}", "line 1"),
    ],
)
def test_a_broken_file_changes_nothing_and_stops_nothing(site, origin, script, said):
    here = site()
    push(origin, None, script)
    here.do("good", "touch good")
    assert (landed_titles(origin), here.value("check")) == (["good"], "test ! -e bad")
    assert said in here.reported()[0]["message"]
    assert len(here.notes) == 1


def test_the_accepted_copy_serves_until_the_target_has_the_file(site, origin):
    here = site(is_pushed=False)
    here.do("bad", "touch bad")
    assert (landed_titles(origin), here.notes) == ([], [])
    push(origin, f"{LAX}novelty = 1\n")
    here.fetch()
    assert here.value("check") == "true"


def test_only_further_protection_is_followed():
    old = parse(FILE + SANDBOX)
    new = followed(old, parse_leniently('target = "next"\nprotect = ["a"]'))
    assert new == {k: v for k, v in old.items() if k != "check"} | {"protect": ("ci/**", "a")}


def test_acceptance_belongs_to_the_clone_wherever_it_is_reached_from(origin, tmp_path):
    push(origin, FILE + SANDBOX)
    acceptance.accept(Repository.open(clone(origin, "one")), parse(FILE + SANDBOX))
    sh(tmp_path, "mv one moved; ln -s moved link; git -C moved worktree add -q ../tree")
    for name in ("moved", "link/.mesh", "tree"):
        assert CloneSettings.read(tmp_path / name).value("sandbox")
    sh(tmp_path, "git clone -q moved second")
    assert CloneSettings.read(tmp_path / "second").project is None
    acceptance.accept(Repository.open(tmp_path / "tree"), parse(FILE))
    assert CloneSettings.read(tmp_path / "moved").value("sandbox"), "only the machine turns it off"
    (tmp_path / "moved/.git/mesh/accepted.json").write_text("{")
    with pytest.raises(Precondition):
        CloneSettings.read(tmp_path / "moved")
