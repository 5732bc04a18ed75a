"""Choose names for TLA+ modules.

In a module, no name may have two meanings, not even as a bound variable in one place and an operator in another.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Hashable
from itertools import count

RESERVED = """
ACTION ASSUME ASSUMPTION AXIOM BOOLEAN BY CASE CHOOSE CONSTANT CONSTANTS COROLLARY DEF DEFINE DEFS DOMAIN ELSE ENABLED
EXCEPT EXTENDS FALSE HAVE HIDE IF IN INSTANCE LAMBDA LEMMA LET LOCAL MODULE NEW OBVIOUS OMITTED ONLY OTHER PICK PROOF
PROPOSITION PROVE QED RECURSIVE STATE STRING SUBSET SUFFICES TAKE TEMPORAL THEN THEOREM TRUE UNCHANGED UNION USE
VARIABLE VARIABLES WITNESS WITH Nat Permutations Any Assert JavaTime Print PrintT RandomElement SortSeq TLCEval TLCGet
TLCSet ToString TypeOK Init Next Spec vars Holds Nearer Least"""


class NameRegistry:
    """The identifiers of one module, by what they name. None ends with an underscore: those are reserved for
    helpers."""

    def __init__(self) -> None:
        self.by_thing: dict[Hashable, str] = {}
        self._bound: set[str] = set()
        self._taken = set(RESERVED.split())

    def assign(self, thing: Hashable, preferred: str) -> str:
        """Return the name of a thing. A new thing gets the preferred name, or a similar one if that is taken."""
        if thing not in self.by_thing:
            self.by_thing[thing] = self._find_free(preferred, self._bound)
            self._taken.add(self.by_thing[thing])
        return self.by_thing[thing]

    def bind(self, preferred: str, scope: Collection[str]) -> str:
        """Return a name for a bound variable."""
        name = self._find_free(preferred, scope)
        self._bound.add(name)
        return name

    def _find_free(self, preferred: str, others: Collection[str]) -> str:
        plain = re.sub(r"\W+", "_", preferred, flags=re.ASCII).strip("_")
        plain = plain if re.match(r"(?![WS]F_)\w*[A-Za-z]", plain) else f"x{plain}"
        candidates = (plain if number == 1 else f"{plain}_{number}" for number in count(1))
        return next(name for name in candidates if name not in self._taken and name not in others)
