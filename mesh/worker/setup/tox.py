"""Whether a call of tox runs all the tests that plain pytest would."""

from __future__ import annotations

import configparser
import re
from typing import Final

_PLAIN_CALL: Final = re.compile(r"tox(?: run)?(?P<python> -e ?py)?")
#: pytest, with only those arguments that choose no tests.
_WHOLE_SUITE: Final = re.compile(
    r"(?:(?:\{envpython\}|python3?|coverage run) -m )?py\.?test"
    r"(?: +(?:-[vqsx]+|-r\w+|--(?:basetemp|cov[\w-]*|junit-?xml|tb|color|durations)(?:=\S+)?"
    r"|\{posargs\}))*"
)
#: With these, an environment may run elsewhere, or pass although its tests fail or never ran.
_DOUBTFUL: Final = re.compile(r"(?i)change_?dir|ignore_outcome|ignore_errors|platform|ADDOPTS")


def runs_whole_suite(command: str, tox_ini: str) -> bool:
    """Return False if in doubt, since a wrong False only costs a second run of the tests."""
    if (call := _PLAIN_CALL.fullmatch(command)) is None:
        return False
    settings = configparser.ConfigParser(interpolation=None, strict=False)
    try:
        settings.read_string(tox_ini.removeprefix("\ufeff"))
        usual = settings["testenv"]
    except configparser.Error, KeyError:
        return False
    listed = settings.get("tox", "envlist", fallback=settings.get("tox", "env_list", fallback="py"))
    has_python = call["python"] or "py" in re.split(r"[\s,]+", listed)
    if not has_python or "testenv:py" in settings or _DOUBTFUL.search(str(dict(usual))):
        return False
    return any(map(_WHOLE_SUITE.fullmatch, usual.get("commands", "").splitlines()))
