"""A proposal runs a suite once, if CI's tox certainly runs all of it."""

import pytest

from tests.mesh.worker.setup.repositories import PYTEST, surveyed, workflow

WHOLE = "[tox]\nenvlist = check,docs,py\n[testenv]\ncommands =\n  pytest --cov=a {posargs}\n"


def survey_of(call, tox_ini):
    return surveyed({**PYTEST, "tox.ini": tox_ini, **workflow(call)})


@pytest.mark.parametrize("call", ["tox", "python -m tox -e py"])
def test_tox_replaces_the_guess_until_its_trial_fails(call):
    survey = survey_of(call, WHOLE)
    assert survey.proposal.check == (". .venv/bin/activate", call)
    survey.drop(survey.added[0], None)
    assert "python -m pytest" in survey.proposal.check


@pytest.mark.parametrize(
    ("call", "tox_ini"),
    [
        ("tox -e docs", WHOLE),
        ("tox", WHOLE.replace(",py", "")),
        ("tox", WHOLE.replace("--cov=a", "-k fast")),
        ("tox", f"{WHOLE}changedir = docs\n"),
        ("tox", "pytest"),
    ],
)
def test_in_any_doubt_the_guess_stays(call, tox_ini):
    assert "python -m pytest" in survey_of(call, tox_ini).proposal.check
