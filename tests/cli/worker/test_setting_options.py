"""Options take their defaults from git's settings, and then from the accepted project file."""

import click
import pytest

from cli.worker.setting_options import setting_option
from mesh.core.errors import UsageError
from mesh.worker.git.clones.repository import Repository
from mesh.worker.project.acceptance import accept
from tests.mesh.worker.git.projects import sh


@click.command()
@setting_option("check-jobs")
@setting_option("squash")
@setting_option("protect")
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


def test_the_project_file_comes_last_and_its_lists_add_up(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def parsed(*words):
        return example.main(list(words), standalone_mode=False)

    sh(tmp_path, "git init -q; mkdir .mesh; echo 'squash = true' > .mesh/project.toml")
    assert not parsed()["squash"]
    accept(Repository.open(tmp_path), {"squash": True, "protect": ("p",)})
    assert parsed() == {"check_jobs": 1, "squash": True, "protect": ("p",)}
    sh(tmp_path, "git config mesh.squash no; git config mesh.protect g")
    assert parsed() == {"check_jobs": 1, "squash": False, "protect": ("p", "g")}
    assert parsed("--protect", "o")["protect"] == ("p", "o")
    sh(tmp_path, "git config --add mesh.protect ''")
    assert parsed()["protect"] == ("g",)
