"""The home, the checkouts and the node's home are hidden, however a machine is laid out."""

from __future__ import annotations

import os
import shutil
from contextlib import closing
from random import Random

import pytest

from mesh.storage.home import Home
from mesh.worker.confinement import UNCONFINED, enforce
from mesh.worker.sandbox import installations, visibility
from mesh.worker.sandbox.setup import confining, open_sandbox
from mesh.worker.sandbox.versions import differences
from mesh.worker.shell import Shell
from tests.mesh.worker.git.projects import sh
from tests.mesh.worker.sandbox.programs import SECRET, program, put, run
from tests.mesh.worker.sandbox.site import MARKS
from tests.tiers import tiered

pytestmark = MARKS


class Machine:
    """A random layout below *root*, in which `opt` counts as a folder of the system."""

    def __init__(self, root, random):
        self.root, self.random, self.path, self.programs = root, random, [], []
        self.home = self.place(root / "home", root / "var/home", root / "opt", name="ana")
        self.checkout = self.place(self.home / "src", self.home, root / "opt", root / "srv")
        self.other = self.place(self.home, root / "opt", root / "srv", name="review")
        self.node = self.place(self.home, root / "opt", self.home / ".local/share", name="node")
        self.dotfiles = self.place(self.home, self.home / "src", name="dotfiles")
        sh(self.checkout, "git init -q; git commit -qm base --allow-empty")
        sh(self.checkout, f"git config http.extraHeader {SECRET}")
        for folder in (".worktrees/aaaabbbb", ".worktrees/ccccdddd", self.other.resolve()):
            sh(self.checkout, f"git worktree add -q --detach {folder}")
        self.own = self.checkout.resolve() / ".worktrees/aaaabbbb"
        self.folders = [self.home, self.checkout, self.other, self.dotfiles, self.home / ".local"]
        for folder in self.folders:
            for name in (".env", "bin/.token", "share/keyrings/login", "conf/key", "lib/notes"):
                put(folder / name)
        for name in (".cargo/credentials.toml", ".npmrc", ".m2/settings.xml", ".nvm/.npmrc"):
            put(self.home / name)
        put(self.node / "identity.key")
        put(self.own.with_name("ccccdddd") / "work")
        put(self.home / ".config/mise/config.toml", f"tools.node = '20'\nenv.KEY = '{SECRET}'")
        for number in range(random.randint(2, 7)):
            kinds = (self.script, self.linked_script, self.installation, self.planted, self.wide)
            random.choice(kinds)(f"tool{number}")
        random.shuffle(self.path)

    def place(self, *parents, name="app"):
        (folder := self.random.choice(parents) / name).mkdir(parents=True)
        return self.alias(folder)

    def link(self, link, target):
        link.parent.mkdir(parents=True, exist_ok=True)
        real = target.parent.resolve() / target.name
        link.symlink_to(self.random.choice([target, os.path.relpath(real, link.parent.resolve())]))
        return link

    def alias(self, path):
        """Return *path*, or another name for it."""
        while self.random.random() < 0.4:
            folder = self.random.choice([self.root / "links", self.root / "opt"])
            path = self.link(folder / f"link{self.random.getrandbits(32)}", path)
        return path

    def script(self, name):
        folder = self.random.choice(self.folders) / self.random.choice(["", "bin"])
        for number in range(self.random.choice([0, 0, 20])):
            program(folder / f"{name}-{number}")
        self.path.append(self.alias(program(folder / name).parent))
        self.programs.append(name)

    def linked_script(self, name):
        folder = self.random.choice(self.folders) / self.random.choice(["", "bin"])
        self.offer(name, program(folder / f"{name}.sh"))

    def offer(self, name, target):
        folder = self.random.choice([self.home / ".local/bin", self.root / "opt/bin"])
        self.path.append(self.link(folder / name, self.alias(target)).parent)
        self.programs.append(name)

    def installation(self, name):
        prefix = self.random.choice([*self.folders, self.home / ".cache"]) / f".{name}"
        marker, needed, private = self.random.choice(
            [
                ("pyvenv.cfg", "lib/python3.11/module", ".env"),
                ("conda-meta/history", "x86_64-linux/sysroot", ".condarc"),
                ("src/runtime/runtime.go", "src/errors/errors.go", "../.env"),
                ("include/node/node.h", "lib/node_modules/npm", "etc/npmrc"),
                ("bin/m2.conf", "boot/classworlds.jar", "conf/settings.xml"),
                ("lib/libtool.so.1", "share/tool/data", "etc/key"),
            ]
        )
        put(prefix / marker, "")
        put(prefix / needed, "works")
        put(prefix / private)
        path = program(prefix / "bin" / name, f"cat {prefix.resolve()}/{needed}")
        if self.random.random() < 0.5:
            self.offer(name, path)
        else:
            self.path.append(self.alias(path.parent))
            self.programs.append(name)

    def planted(self, name):
        """Add links that a task could have put into the checkout."""
        private = program(self.home / "private/deploy", f"# {SECRET}")
        put(self.checkout / name / "pyvenv.cfg", f"home = {private.parent}")
        self.link(self.checkout / name / "lib", private.parent)
        self.path.append(self.link(self.checkout / name / "bin/python", private).parent)
        self.path.append(self.link(self.checkout / f"{name}-bin", private.parent))

    def wide(self, _):
        around = [folder.resolve().parent for folder in (self.home, self.checkout, self.other)]
        self.path += [self.random.choice([*around, self.root, self.node]), ".", "/missing"]


@pytest.mark.parametrize(
    "seed", tiered(range(int(os.environ.get("MESH_LAYOUTS", "25"))), quick=0, full=6)
)
def test_no_planted_secret_is_readable_and_every_program_works(site, monkeypatch, seed):
    machine = Machine(root := site.folder / "machine", Random(seed))
    for module in (installations, visibility):
        monkeypatch.setattr(module, "SYSTEM", (*module.SYSTEM, root / "opt"))
    monkeypatch.setenv("HOME", str(machine.home))
    monkeypatch.setenv("PATH", ":".join(map(str, [*machine.path, "/usr/bin", "/bin"])))
    sandbox = open_sandbox(Home(machine.node), machine.checkout, wrap=None, login=None)
    site.resources.callback(enforce, UNCONFINED)
    with confining(sandbox, machine.checkout), closing(Shell(120)) as shell:
        assert shell.run(f"grep -Rsl {SECRET} {root}", machine.own).output == ""
        script = "; ".join([*machine.programs, "touch ~/new new"])
        assert run(shell, script, machine.own).split() == ["works"] * len(machine.programs)
    assert not (machine.home / "new").exists()
    assert len(sh(root, f"grep -rl {SECRET} .").split()) > 25


def test_a_checkout_inside_an_allowance_is_shown_only_if_it_is_named(site):
    put(site.clone / ".env")
    folder = site.clone.with_name("projects")
    folder.mkdir()
    site.clone = site.clone.rename(folder / "shop")
    site.sh(f"git config mesh.allowRead {folder}")
    worktree, script = site.worktree(), f"cat {site.clone}/.env"
    assert site.confine().run(script, worktree).has_failed
    site.sh("git config --add mesh.allowRead .env")
    assert SECRET in run(site.confine(), script, worktree)


def test_an_installation_that_a_command_replaces_with_a_link_is_not_followed(site, monkeypatch):
    put(site.home / "private/key")
    put(site.clone / ".venv/pyvenv.cfg", "")
    put(site.clone / ".venv/lib/module", "")
    program(site.clone / ".venv/bin/tool")
    monkeypatch.setenv("PATH", f"{site.clone}/.venv/bin:{os.environ['PATH']}")
    shell, worktree = site.confine(), site.worktree()
    shutil.rmtree(site.clone / ".venv/lib")
    (site.clone / ".venv/lib").symlink_to(site.home / "private")
    assert shell.run(f"tool; grep -Rs {SECRET} {site.folder}", worktree).output == "works\n"


def test_a_folder_that_the_cell_has_too_may_be_a_link(site, monkeypatch):
    program(site.folder / "disk/cache/tools/bin/tool")
    (site.home / ".cache").symlink_to(site.folder / "disk/cache")
    monkeypatch.setenv("PATH", f"{site.home}/.cache/tools/bin:{os.environ['PATH']}")
    shell, worktree = site.confine(), site.worktree()
    assert [run(shell, "tool; touch ~/.cache/new", worktree) for _ in "12"] == ["works\n"] * 2
    assert not (site.folder / "disk/cache/new").exists()


def test_an_allowance_may_be_a_link_inside_another_one(site):
    # As in containers/bubblewrap issue 719: a link is no mount point.
    put(site.folder / "disk/avd/image", "works")
    (site.home / ".android").mkdir()
    (site.home / ".android/avd").symlink_to(site.folder / "disk/avd")
    site.sh("git config mesh.allowRead '~/.android'; git config mesh.allowWrite '~/.android/avd'")
    script = "cd ~/.android; cat avd/image; touch avd/new; ! touch new 2>/dev/null"
    assert run(site.confine(), script, site.worktree()) == "works\n"


def test_a_profile_of_links_as_on_nixos_works(site, monkeypatch):
    # As in ocaml/opam pull request 6333.
    tool = program(site.folder / "store/1-tool/bin/tool")
    (profile := site.folder / "store/2-system/bin").mkdir(parents=True)
    (profile / "tool").symlink_to(tool)
    (site.folder / "current-system").symlink_to(profile.parent)
    monkeypatch.setenv("PATH", f"{site.folder}/current-system/bin:{os.environ['PATH']}")
    assert run(site.confine(), "tool", site.worktree()) == "works\n"


@pytest.mark.parametrize(
    ("shim", "choice", "needed"),
    [
        (".asdf/shims/node", ".tool-versions", ".asdf/installs/nodejs/18/bin/node"),
        (".volta/bin/node", ".volta/tools/user/platform.json", ".volta/tools/image/node/18/node"),
        (".pyenv/shims/python3", ".pyenv/version", ".pyenv/versions/3.9/bin/python3"),
        ("brew/bin/node", "brew/opt/node/version", "brew/Cellar/node/18/bin/node"),
        (".local/share/mise/shims/go", "../.tool-versions", ".local/share/mise/installs/go/go"),
    ],
)
def test_a_version_manager_finds_its_choice(site, monkeypatch, shim, choice, needed):
    put(site.home / choice, "18")
    program(site.home / needed, f"cat {os.path.normpath(site.home / choice)}")
    program(site.home / shim, f"exec ~/{needed}")
    monkeypatch.setenv("PATH", f"{(site.home / shim).parent}:/usr/bin:/bin")
    assert run(site.confine(), shim.rpartition("/")[2], site.worktree()) == "18\n"
    assert differences(site.clone) == []


def test_another_version_inside_than_outside_is_warned_of(site, monkeypatch):
    put(site.home / ".manager/choice", "v22")
    program(site.home / ".manager/shims/node", "cat ~/.manager/choice 2>/dev/null || echo v18")
    monkeypatch.setenv("PATH", f"{site.home}/.manager/shims:{os.environ['PATH']}")
    site.start_node()
    warning = "`node --version` prints 'v18' in the sandbox, but 'v22' outside"
    assert warning in site.work("--sandbox", "--", "true").stderr
    site.sh("git config mesh.allowRead '~/.manager'")
    assert site.machine.run("sandbox", "--", "true", cwd=site.clone).stderr == ""
