"""The import contract ``trust`` of pyproject.toml, which defines the modules on which "never twice" rests.

A module of hacore is trusted unless the contract lists it, or a package above it. So a new module counts until it is
classified. docs/architecture.md explains the classes.
"""

from __future__ import annotations

import tomllib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from grimp import ImportGraph
from importlinter import Contract, ContractCheck, fields, output

PYPROJECT = Path(__file__).parents[1] / "pyproject.toml"
PRODUCT = "hacore"


def is_below(module: str, packages: Iterable[str]) -> bool:
    """Whether the module is one of the packages, or belongs to one."""
    return any(module == package or module.startswith(f"{package}.") for package in packages)


class TrustContract(Contract):
    """No trusted module imports an untrusted one, or an operators' tool. Only assembling modules import both sides.

    Other trusted modules may not import the assembling ones either. So a check of the direct imports also excludes the
    indirect ones.
    """

    untrusted_modules = fields.SetField(subfield=fields.StringField())
    operator_modules = fields.SetField(subfield=fields.StringField())
    assembling_modules = fields.SetField(subfield=fields.StringField())
    excepted_imports = fields.SetField(subfield=fields.StringField())
    """Each is ``IMPORTER -> IMPORTED``, without wildcards."""

    @classmethod
    def load(cls) -> TrustContract:
        """Return the contract as pyproject.toml has it."""
        contracts = tomllib.loads(PYPROJECT.read_text())["tool"]["importlinter"]["contracts"]
        (options,) = (contract for contract in contracts if contract["type"] == "trust")
        return cls(options["name"], {}, options)

    def is_trusted(self, module: str) -> bool:
        return is_below(module, [PRODUCT]) and not is_below(module, self.untrusted_modules | self.operator_modules)

    def list_trusted(self, graph: ImportGraph) -> set[str]:
        """Return the trusted modules, with the assembling ones."""
        return set(filter(self.is_trusted, graph.modules))

    def find_violations(self, graph: ImportGraph) -> Iterator[str]:
        """Yield each forbidden import, and each entry of the contract that is no longer needed."""
        inner = self.list_trusted(graph) - self.assembling_modules
        crossings = {
            f"{module} -> {imported}"
            for module in inner
            for imported in graph.find_modules_directly_imported_by(module)
            if is_below(imported, [PRODUCT]) and imported not in inner
        }
        for crossing in sorted(crossings - self.excepted_imports):
            yield f"{crossing}: move what it needs into a trusted module, or pass it in"
        for crossing in sorted(self.excepted_imports - crossings):
            yield f"{crossing}: this import needs no exception, so remove that"
        listed = self.untrusted_modules | self.operator_modules | self.assembling_modules
        for module in sorted(listed - graph.modules):
            yield f"{module}: there is no such module, so remove it from the contract"
        for module in sorted(self.assembling_modules & graph.modules):
            imports = graph.find_modules_directly_imported_by(module)
            if not self.is_trusted(module) or all(name in inner for name in imports if is_below(name, [PRODUCT])):
                yield f"{module}: it does not join both sides, so remove it from assembling_modules"

    def check(self, graph: ImportGraph, verbose: bool, **kwargs: Any) -> ContractCheck:
        violations = list(self.find_violations(graph))
        return ContractCheck(kept=not violations, metadata={"violations": violations})

    def render_broken_contract(self, check: ContractCheck) -> None:
        for violation in check.metadata["violations"]:
            output.print_error(violation, bold=False)
        output.new_line()
