"""A cache of parsed documents."""

from collections.abc import Callable
from typing import Any, cast

from hacore.core.documents.document_codec import T
from hacore.core.documents.document_keys import lrm_key
from hacore.core.documents.lrm_status import LrmStatus, lrm_of
from hacore.core.documents.manager_status import list_obsolete_services
from hacore.core.protocol.store_requests import Snapshot


class DocumentCache:
    """Decodes each revision of a document only once. The returned values must not be changed in place."""

    def __init__(self) -> None:
        self._values: dict[str, tuple[object, Any]] = {}

    def recall(self, name: str, basis: object, compute: Callable[[], T]) -> T:
        """Return the result of ``compute``, which is called only if the basis of this name has changed."""
        if name not in self._values or self._values[name][0] != basis:
            self._values[name] = basis, compute()
        return cast(T, self._values[name][1])

    def read(self, snapshot: Snapshot, key: str, load: Callable[[Snapshot], T]) -> T:
        """Return the result of ``load`` for this revision of the document. Raises DocumentError."""
        return self.recall(key, snapshot[key].revision, lambda: load(snapshot))

    def lrm(self, snapshot: Snapshot, node: str) -> LrmStatus:
        """Return the result of :func:`lrm_of`."""
        key = lrm_key(node)
        basis = snapshot[key].revision, list_obsolete_services(snapshot, key)
        return self.recall(key, basis, lambda: lrm_of(snapshot, node))
