"""
The program's name and version, cheap to import.

They are repeated here because reading the installed distribution's metadata costs each process 1.4
MiB and each command 15 ms. A test checks that the two agree.
"""

from typing import Final

DISTRIBUTION: Final = "worknode-mesh"
VERSION: Final = "0.11.0"
#: How a node names its software to its peers.
SOFTWARE: Final = f"{DISTRIBUTION}/{VERSION}"
