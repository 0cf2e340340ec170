"""The compatibility rule for JSON: objects may gain keys, and nothing else may change."""


def differences(old, new, path="$") -> list[str]:
    """Describe each value of *old* that is missing or different in *new*."""
    if isinstance(old, dict) and isinstance(new, dict):
        lines = [f"{path}.{key}: missing" for key in old if key not in new]
        children = [(old[key], new[key], f"{path}.{key}") for key in old if key in new]
    elif isinstance(old, list) and isinstance(new, list):
        if len(old) != len(new):
            return [f"{path}: {len(old)} items became {len(new)}"]
        lines = []
        children = [(item, new[index], f"{path}[{index}]") for index, item in enumerate(old)]
    else:
        # Python treats True, 1 and 1.0 as equal; a typed client does not.
        is_same = type(old) is type(new) and old == new
        return [] if is_same else [f"{path}: {old!r} became {new!r}"]
    return lines + [line for child in children for line in differences(*child)]
