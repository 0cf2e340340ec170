"""The vector of encryption, with its keys."""

from capability.boxes import Position
from capability.keys import SeedSigner
from capability.tree_keys import TreeKey
from tests.vectors.stored import load

[VECTOR] = load("encryption")
MESH = VECTOR["mesh"]
NODE = SeedSigner(VECTOR["seed"])
POSITION = Position(MESH, NODE.public, VECTOR["seq"])
ROOT = TreeKey.of_root(VECTOR["secret"], MESH)
PROJECT = ROOT.below([VECTOR["project"]])
TASK = PROJECT.below([VECTOR["task"]])
