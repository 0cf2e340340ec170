"""A project file that widens the sandbox, under real confinement."""

from mesh.worker.git.clones.repository import Repository
from mesh.worker.project import acceptance
from mesh.worker.project.file import PATH, parse
from tests.mesh.worker.sandbox.site import MARKS

pytestmark = MARKS


def test_a_pushed_allowance_shows_nothing_until_it_is_accepted(site):
    private = site.home / "private"
    private.write_text("secret")
    text, repository = 'target = "main"\n[sandbox]\n', Repository.open(site.clone)
    wider = f'{text}read = ["{private}"]\n'
    agent = f'(cat {private} || echo hidden) > "$MESH_TASK_TITLE"; echo "DONE: looked."'
    acceptance.accept(repository, parse(text))
    acceptance.record_agent(repository, "custom", ["sh", "-c", agent])
    site.sh(f"mkdir .mesh; echo '{wider}' > {PATH}; git add .; git commit -qm wider; git push -q")
    site.start_node()

    def seen(title):
        site.task(title)
        run = site.work()
        assert "1 landed" in run.stdout, (run.stdout, run.stderr)
        codes = [cause["code"] for cause in site.machine.ok("report")["causes"]]
        return site.sh(f"git show main:{title}", site.origin), "setup_needed" in codes

    assert seen("before") == ("hidden", True)
    acceptance.accept(repository, parse(wider))
    assert seen("after") == ("secret", False)
