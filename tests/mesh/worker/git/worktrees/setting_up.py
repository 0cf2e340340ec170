"""A clone whose project file is accepted."""

from mesh.worker.git.clones.repository import Repository
from mesh.worker.project.acceptance import accept
from tests.mesh.worker.git.projects import clone


def set_up(origin, name="one", **values):
    repository = Repository.open(clone(origin, name))
    accept(repository, {"target": "main", **values})
    return repository
