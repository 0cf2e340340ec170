"""
Reading the user's functions and classes without evaluating all of their annotations.

An annotation may name what is imported under `TYPE_CHECKING`, or a class that is defined later.
`inspect` then raises NameError by default.
"""

from __future__ import annotations

import inspect
from annotationlib import Format, get_annotations
from functools import partial

signature_of = partial(inspect.signature, annotation_format=Format.FORWARDREF)
annotations_of = partial(get_annotations, format=Format.FORWARDREF)
