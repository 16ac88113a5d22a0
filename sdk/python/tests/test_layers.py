"""The private packages form a strict order. Each `__init__.py` says what its package may import."""

import ast
import graphlib
from importlib.util import resolve_name
from pathlib import Path

SOURCE = Path(__file__).parents[1] / "src"
BELOW_HTTP = {"exceptions", "_system", "_process", "_transport"}
#: The other public modules are on top, and may import everything.
MAY_IMPORT = {
    "exceptions": set(),
    "_system": set(),
    "_process": set(),
    "_transport": {"exceptions", "_system", "_process"},
    "http": BELOW_HTTP,
    "_views": {*BELOW_HTTP, "http"},
    "_calls": {*BELOW_HTTP, "http", "_views"},
    "_registration": {*BELOW_HTTP, "http"},
}


def imports_of(path: Path) -> set[str]:
    """Returns the SDK's modules that a file imports, also inside its functions."""
    package = ".".join(path.relative_to(SOURCE).parent.parts)
    names = set()
    for node in ast.walk(ast.parse(path.read_bytes())):
        if isinstance(node, ast.Import):
            names |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            origin = resolve_name("." * node.level + (node.module or ""), package)
            is_package = SOURCE.joinpath(*origin.split(".")).is_dir()
            names |= {f"{origin}.{alias.name}" if is_package else origin for alias in node.names}
    return {name for name in names if name.startswith("kengerkit.")}


def test_imports_follow_the_order_of_the_packages() -> None:
    paths = SOURCE.glob("kengerkit/**/*.py")
    imports = {".".join(path.relative_to(SOURCE).with_suffix("").parts): imports_of(path) for path in paths}
    assert "kengerkit.http" in imports["kengerkit.client"]

    for module, imported in imports.items():
        layer = module.split(".")[1]
        if layer in MAY_IMPORT:
            assert {name.split(".")[1] for name in imported} <= {layer, *MAY_IMPORT[layer]}, module
        else:
            assert layer == "__init__" or not layer.startswith("_"), f"{module} has no place in the order"

    # Raises CycleError.
    graphlib.TopologicalSorter(imports).prepare()
