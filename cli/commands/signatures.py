"""
Replace a page's `::: NAME` directives by signatures, for a reader without the built site.

The site's generator, mkdocstrings, is no dependency, so this reads the same directives itself.
It knows their options `members`, `inherited_members` and `filters`, the last only to exclude.
"""

from __future__ import annotations

import inspect
import pkgutil
import re
import textwrap
from collections.abc import Callable, Iterator, Mapping
from functools import cached_property
from typing import Any, Final, TypeVar, get_overloads

_DIRECTIVE: Final = re.compile(r"^::: (\S+)\n((?: +.*\n)*)", re.MULTILINE)
_WIDTH: Final = 100


def expand(page: str) -> str:
    """Return *page* with a block of Python in the place of each directive."""
    return _DIRECTIVE.sub(_block, page)


def _block(directive: re.Match[str]) -> str:
    import yaml  # noqa: PLC0415 - slow to import

    path, settings = directive.groups()
    options = (yaml.safe_load(settings) or {}).get("options", {})
    found, name = pkgutil.resolve_name(path), path.rpartition(".")[2]
    if inspect.isclass(found):
        text = _class(name, found, options)
    elif inspect.isfunction(found):
        text = _function(name, found)
    elif inspect.ismodule(found):
        text = f"from {path} import ({', '.join(found.__all__)})"
        text = textwrap.fill(text, _WIDTH, subsequent_indent="    ")
    else:
        text = f"{name} = {_short(found)}"
    return f"```python\n{text}\n```\n"


def _class(name: str, cls: type, options: Mapping[str, Any]) -> str:
    parts = [f'"""{_summary(cls)}"""']
    if fields := [f"{key}: {it}" for key, it in _fields(cls).items() if _is_shown(key, options)]:
        parts.append("\n".join(fields))
    for key, member in _members(cls, options):
        if isinstance(member, property | cached_property):
            getter = member.fget if isinstance(member, property) else member.func
            returned = inspect.get_annotations(getter).get("return") if getter else None
            parts.append(f"{key}: {returned}" + (f"  # {it}" if (it := _summary(member)) else ""))
        elif inspect.isfunction(member):
            parts.append(_function(key, member))
    return f"class {name}:\n" + textwrap.indent("\n\n".join(parts), "    ")


def _fields(cls: type) -> dict[str, str]:
    """Return the annotated attributes of a class or the keys of a TypedDict, with their types."""
    annotations = inspect.get_annotations(cls)
    return {key: str(getattr(it, "__forward_arg__", it)) for key, it in annotations.items()}


def _members(cls: type, options: Mapping[str, Any]) -> Iterator[tuple[str, object]]:
    inherited = options.get("inherited_members", ())
    bases = [it for it in cls.__mro__ if it.__module__ != "builtins"]
    for key in dict.fromkeys(key for base in bases for key in vars(base)):
        if (key in vars(cls) or inherited is True or key in inherited) and _is_shown(key, options):
            yield key, inspect.getattr_static(cls, key)


def _is_shown(name: str, options: Mapping[str, Any]) -> bool:
    if "members" in options:
        return name in (options["members"] or ())
    filters = options.get("filters", ["!^_"])
    return not any(re.search(it.removeprefix("!"), name) for it in filters)


def _function(name: str, function: Callable[..., Any]) -> str:
    function = inspect.unwrap(function)
    signature = inspect.signature(function)
    parameters = list(_parameters(signature, function.__globals__))
    # The code behind overloads returns Any, which says less than its docstring.
    is_typed = signature.return_annotation is not signature.empty and not get_overloads(function)
    start = f"{'async ' * inspect.iscoroutinefunction(function)}def {name}("
    end = f") -> {signature.return_annotation}:" if is_typed else "):"
    head = f"{start}{', '.join(parameters)}{end}"
    if len(head) > _WIDTH:
        head = "\n".join([start, *(f"    {it}," for it in parameters), end])
    return f'{head}\n    """{summary}"""' if (summary := _summary(function)) else f"{head} ..."


def _parameters(signature: inspect.Signature, names: Mapping[str, Any]) -> Iterator[str]:
    """Yield each parameter and marker as Python spells it, and `**Unpack[…]` key by key."""
    shown: list[inspect.Parameter] = []
    for it in signature.parameters.values():
        if unpacked := re.fullmatch(r"Unpack\[(\w+)\]", str(it.annotation)):
            for key, kind in _fields(names[unpacked[1]]).items():
                shown.append(inspect.Parameter(key, it.KEYWORD_ONLY, default=..., annotation=kind))
        elif it.name != "self":
            shown.append(it)
    before = None
    for it in shown:
        if before is it.POSITIONAL_ONLY and it.kind is not before:
            yield "/"
        if it.kind is it.KEYWORD_ONLY and before not in {it.KEYWORD_ONLY, it.VAR_POSITIONAL}:
            yield "*"
        yield _parameter(it, names)
        before = it.kind
    if before is inspect.Parameter.POSITIONAL_ONLY:
        yield "/"


def _parameter(parameter: inspect.Parameter, names: Mapping[str, Any]) -> str:
    text = str(parameter.replace(annotation=parameter.empty, default=parameter.empty))
    if parameter.annotation is not parameter.empty:
        text += ": " + re.sub(r"\b_\w+", lambda it: _alias(it[0], names), parameter.annotation)
    if parameter.default is not parameter.empty:
        default = getattr(parameter.default, "__name__", None) or repr(parameter.default)
        text += f" = {'...' if parameter.default is ... or '<' in default else default}"
    return text


def _alias(name: str, names: Mapping[str, Any]) -> str:
    """Spell a private alias out, since the reader cannot look it up."""
    found = names.get(name, name)
    return name if isinstance(found, TypeVar) else _short(found)


def _short(annotation: object) -> str:
    text = annotation if isinstance(annotation, str) else inspect.formatannotation(annotation)
    return re.sub(r"\b(?:\w+\.)+(?=\w)", "", text)


def _summary(documented: object) -> str:
    """Return the first paragraph of a docstring, on one line."""
    return " ".join((inspect.getdoc(documented) or "").partition("\n\n")[0].split())
