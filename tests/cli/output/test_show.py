"""`mesh show` names built-in fields in words, and users' fields as they typed them."""

from cli.output.tree import show
from tests.mesh.features.single_node import single_node


async def test_only_built_in_fields_get_a_label(tmp_path):
    async with single_node(tmp_path) as mesh:
        fields = [["acceptance_criteria", "It works"], ["s3_object", "orders.csv"]]
        text = show(await mesh.do("show", node=await mesh.new("Export", set=fields)))
    assert "  criteria  It works" in text and "  s3_object orders.csv" in text
