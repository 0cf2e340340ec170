"""Options take their defaults from the repository's git settings."""

import click
import pytest

from cli.worker.repository_option import RepositoryOption
from mesh.core.errors import UsageError
from tests.mesh.worker.git.projects import sh


@click.command()
@click.option("--check-jobs", cls=RepositoryOption, type=int, default=1)
@click.option("--squash/--no-squash", cls=RepositoryOption)
@click.option("--protect", cls=RepositoryOption, multiple=True)
def example(**options):
    return options


def test_the_command_line_overrides_git_settings(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def parsed(*words):
        return example.main(list(words), standalone_mode=False)

    assert parsed() == {"check_jobs": 1, "squash": False, "protect": ()}
    sh(
        tmp_path,
        """
        git init -q; git config mesh.checkJobs 3; git config mesh.squash yes
        git config --add mesh.protect a; git config --add mesh.protect 'b c'
        """,
    )
    assert parsed() == {"check_jobs": 3, "squash": True, "protect": ("a", "b c")}
    given = parsed("--check-jobs", "2", "--no-squash", "--protect", "d")
    assert given == {"check_jobs": 2, "squash": False, "protect": ("d",)}
    sh(tmp_path, "git config mesh.checkJobs many")
    with pytest.raises(UsageError, match=r"mesh\.checkJobs"):
        parsed()
