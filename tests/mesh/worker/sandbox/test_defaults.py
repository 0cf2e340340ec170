"""What an agent gets, and what is refused, if no option or setting says anything."""

from __future__ import annotations

import os
import shutil

import pytest

from tests.mesh.worker.sandbox.site import MARKS

pytestmark = MARKS

REVIEW = 'case $(cat) in "You are reviewing"*) echo "APPROVE: fine"; exit;; esac'


def custom(script):
    return "--agent", "custom", "--", "sh", "-c", f"{REVIEW}\n{script}; echo DONE: did it"


def test_an_agent_is_confined_unless_that_is_turned_off(site):
    site.start_node()
    (site.home / "diary").write_text("private")

    def sees_diary(*options):
        site.task("Look")
        run = site.work(*options, *custom(f"cat {site.home}/diary > seen"))
        assert run.returncode == 0, run
        return (site.clone / "seen").read_text() == "private"

    assert not sees_diary() and sees_diary("--no-sandbox")
    site.sh("git config mesh.sandbox false")
    assert sees_diary()


def test_without_a_sandbox_the_worker_names_both_remedies(site):
    site.start_node()
    task = site.task("Look")
    (programs := site.folder / "bin").mkdir()
    for name in ("sh", "git"):
        (programs / name).symlink_to(shutil.which(name))
    run = site.work(*custom("true"), PATH=os.fspath(programs))
    assert run.returncode == 5 and "install" in run.stderr and "--no-sandbox" in run.stderr
    assert site.machine.ok("show", task)["attempts"] == []


def test_setup_confines_without_a_section_and_sets_a_budget(site):
    site.start_node()
    site.sh("mkdir .mesh; echo 'check = \"true\"' > .mesh/project.toml")
    data = site.machine.ok("setup", "--yes", *custom("true"), cwd=site.clone)
    assert "it confines" in str(data["trial"]) and not data["unattended"]
    (budget,) = site.machine.ok("budget", "show", data["project"])
    assert (budget["limits"]["cost_usd"], budget["limits"]["runs"]) == (50, 200)


def test_setup_fails_until_a_person_decides_on_a_forge_that_cannot_be_read(site):
    site.start_node()
    forge = site.serve(site.folder, "127.0.0.1")
    site.sh(f"git config mesh.forgeUrl http://{forge.host}/acme/shop; git config mesh.check true")
    words = ("setup", "--yes", *custom("true"))
    run = site.machine.run(*words, cwd=site.clone)
    assert run.returncode == 5 and "mesh.pullRequest false" in run.stderr
    assert not (site.clone / ".mesh").exists()
    site.sh("git config mesh.pullRequest false")
    assert site.machine.run(*words, cwd=site.clone).returncode == 0


@pytest.mark.parametrize("left_out", ["blob:none", "tree:0"])
def test_a_task_that_comes_back_lands_from_a_partial_clone(site, left_out):
    site.start_node()
    site.sh("git config uploadpack.allowFilter true", site.origin)
    colleague = site.clone.rename(site.folder / "colleague")
    site.sh(f"git clone -q --filter={left_out} file://{site.origin} shop", site.folder)
    task = site.task("Add prices")
    agent = custom("test -e price || { touch price; echo 'QUESTION: Which?'; exit; }")
    site.work("--land", "main", *agent)
    site.sh("echo more >> shared; git commit -qam More; git push -q", colleague)
    site.machine.ok("answer", task, "Euros")
    run = site.work("--land", "main", *agent)
    assert site.machine.ok("show", task)["stage"] == "done", run
    assert site.sh("git show main:price main:shared", site.origin) == "start\nmore"


def test_a_checkout_of_another_owner_gives_its_submodule(site):
    site.start_node()
    settings = site.home / ".gitconfig"
    settings.write_text("[safe]\ndirectory = *\n")
    site.sh("git clone -q --bare origin.git library.git", site.folder)
    site.sh("git -c protocol.file.allow=always submodule -q add ../library.git library")
    site.sh("git commit -qm Library; git push -q; chown -R 1234 .")
    task = site.task("Read")
    agent = custom("cp library/shared copy")
    run = site.work("--worktree", *agent, GIT_CONFIG_GLOBAL=str(settings))
    assert site.machine.ok("show", task)["stage"] == "done", run
    assert site.sh(f"chown -R 0 .; git show mesh/{task[:8]}-read:copy") == "start"
