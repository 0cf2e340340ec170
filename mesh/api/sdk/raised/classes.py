"""
The names under which classes are stored, and the loaded class that such a name stands for.

A name may come from any member of the mesh, so nothing is imported. A script's classes have two
names: their module is `__main__` where the script runs, and has its own name where it is imported.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from pathlib import PurePath
from typing import Any, Final

#: The module names of the running script. It is `__mp_main__` in a child of `multiprocessing`.
_SCRIPT_NAMES: Final = frozenset({"__main__", "__mp_main__"})


def name_of_class(kind: type) -> str:
    return f"{getattr(kind, '__module__', '')}:{kind.__qualname__}"


def loaded_class(name: str, base: type = object) -> Any:
    """Return the loaded subclass of *base* called *name*; None if it is missing or ambiguous."""
    module, _, own_name = name.partition(":")
    listed = getattr(sys.modules.get(module), "__dict__", {}).get(own_name)
    if isinstance(listed, type) and issubclass(listed, base):
        return listed
    # A class that a function has defined is not an attribute of its module, so search the
    # subclasses of *base*. If a module has several of the same name, the last one found counts.
    by_module = {
        getattr(kind, "__module__", ""): kind
        for kind in _subclasses(base)
        if kind.__qualname__ == own_name and not _stands_for_its_base(kind)
    }
    if module in by_module:
        return by_module[module]
    found = [kind for other, kind in by_module.items() if _may_be_one_script(module, str(other))]
    return found[0] if len(found) == 1 else None


def _subclasses(base: type) -> Iterable[type]:
    classes = [base]
    seen = {id(base)}
    for kind in classes:
        subclasses: list[type] = type.__subclasses__(kind)
        classes += [it for it in subclasses if id(it) not in seen]
        seen.update(map(id, subclasses))
    return classes


def _stands_for_its_base(kind: type) -> bool:
    """Whether *kind* has taken the name of its base, as the class of a rebuilt error may."""
    return any(name_of_class(base) == name_of_class(kind) for base in kind.__bases__)


def _may_be_one_script(stored_module: str, loaded_module: str) -> bool:
    if stored_module in _SCRIPT_NAMES:
        return loaded_module in _SCRIPT_NAMES or _can_run_as_script(loaded_module)
    if loaded_module not in _SCRIPT_NAMES:
        return False
    file = getattr(sys.modules.get(loaded_module), "__file__", None) or ""
    return PurePath(file).stem == stored_module.rpartition(".")[2]


@cache
def _can_run_as_script(name: str) -> bool:
    """
    Whether an imported module has the test `__name__ == "__main__"`.

    A script that is also imported needs this test. A library lacks it, and so is not mistaken for
    the script if it has a class of the same name.
    """
    if name.partition(".")[0] in sys.stdlib_module_names:
        return False
    with suppress(Exception):  # The module has no loader, or its file is gone.
        loader: Any = sys.modules[name].__loader__
        return "__main__" in loader.get_code(name).co_consts
    return False
