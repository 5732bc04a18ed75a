"""Random guards, for Hypothesis."""

from collections.abc import Iterable
from operator import and_, invert, or_

from hypothesis import strategies as st

from hacore.core.protocol.table import ALWAYS, Fact, Guard


def make_guards(facts: Iterable[Fact], max_leaves: int) -> st.SearchStrategy[Guard]:
    return st.recursive(
        st.sampled_from([*facts, ALWAYS]),
        lambda inner: inner.map(invert) | st.builds(and_, inner, inner) | st.builds(or_, inner, inner),
        max_leaves=max_leaves,
    )
