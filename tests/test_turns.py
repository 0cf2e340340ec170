"""A turn of CI leaves out only costly cases, and the five turns together leave out none."""

import subprocess
import sys

import pytest

from tests.cli.forked import ROOT
from tests.cost import costly_cases
from tests.mutants.breaks import BREAKS
from tests.mutants.reasons import REASONS
from tests.turns import COSTLY, RELEASE_JOURNEY, TURNS, left_out, left_out_today

CASES = [f"tests/test_a.py::test_b[{number}]" for number in range(100)]


def left_out_in_any_turn(costly, changed_files=()):
    return set().union(*(left_out(turn, costly, changed_files) for turn in range(TURNS)))


def test_each_costly_case_runs_in_exactly_one_of_five_turns():
    turns = [set(CASES) - left_out(turn, CASES, ()) for turn in range(1234, 1234 + TURNS)]
    assert all(turns)
    assert sorted(case for cases in turns for case in cases) == sorted(CASES)


def test_the_cases_of_a_changed_file_run_in_every_turn():
    other = "tests/test_ab.py::test_b"
    assert left_out_in_any_turn([*CASES, other], ["tests/test_a.py"]) == {other}


def test_the_journey_with_the_last_release_runs_in_every_turn():
    assert left_out_in_any_turn([RELEASE_JOURNEY]) == set()


@pytest.mark.parametrize("broken", BREAKS, ids=lambda broken: broken.name)
def test_the_test_that_catches_a_seeded_bug_runs_in_every_turn(broken):
    test, _ = REASONS[broken.name]
    cases = []
    for word in broken.tests:
        if "::" in word:
            cases.append(word)
        elif word.startswith("tests/"):
            files = (ROOT / word).rglob("test_*.py") if (ROOT / word).is_dir() else [ROOT / word]
            having = [file for file in files if f"def {test}(" in file.read_text()]
            cases += [f"{file.relative_to(ROOT)}::{test}[case]" for file in having]
    assert cases and left_out_in_any_turn(cases) == set()


def test_a_case_is_costly_from_over_a_second_on():
    rows = [["1.001", "0.1", "b"], ["1.000", "1.0", "c"], ["30", "0.1", "a"], ["2", "2", "a"]]
    assert costly_cases(rows) == ["a", "b"]


@pytest.mark.full
def test_a_run_has_the_cases_of_its_turn_and_says_how_many_it_leaves_out():
    def collect(*options):
        files = {case.partition("::")[0] for case in (RELEASE_JOURNEY, *sorted(omitted)[:3])}
        existing = [file for file in files if (ROOT / file).exists()]
        command = [sys.executable, "-m", "pytest", "--collect-only", "-q", *existing, *options]
        return subprocess.check_output(command, cwd=ROOT, text=True).splitlines()

    if not (omitted := left_out_today(0)):
        pytest.skip("needs git and a clone with its recent history")
    whole, in_turn = collect(), collect("--turn=0")
    missing = {line for line in whole if "::" in line} - set(in_turn)
    assert missing and missing == omitted & set(whole)
    assert RELEASE_JOURNEY in in_turn
    assert any(
        f"leaves out {len(omitted)} of the cases in tests/{COSTLY.name}" in it for it in in_turn
    )
