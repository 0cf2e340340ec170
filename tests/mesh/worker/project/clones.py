"""A clone with a project file."""

from mesh.worker.git.clones.repository import Repository
from mesh.worker.project import acceptance
from mesh.worker.project.file import parse
from tests.mesh.worker.git.projects import clone, sh

FILE = 'target = "main"\nsetup = "touch ready.cache"\ncheck = "test -e ready.cache"\n'
AGENT = """\
prompt=$(cat); echo "$MESH_SESSION $MESH_TASK_TITLE" >> "$0.log"
case "$MESH_TASK_TITLE" in
Check:*) echo 'APPROVE: it is fine.' ;;
goal) if test -e part; then echo 'MET: the part is there.'; else
  echo '[{"title": "part", "acceptance_criteria": ["it exists"], "files": ["part"]}]'; fi ;;
*) touch "$MESH_TASK_TITLE"; echo 'DONE: made it.' ;;
esac
"""


def set_up(origin, text=FILE):
    folder = clone(origin, "shop")
    (origin.parent / "agent").write_text(AGENT)
    sh(folder, "git config mesh.sandbox false")
    repository = Repository.open(folder)
    acceptance.accept(repository, parse(text))
    acceptance.record_agent(repository, "custom", ["sh", str(origin.parent / "agent")])
    return folder
