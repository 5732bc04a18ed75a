"""How the documents of a store in pmxcfs are encoded: a *base* file with all of them, and a *patch* in the head's name.

Every change of a file makes pmxcfs write at least a page of its database on every node, and a new base takes four
changes. Most transactions only renew a lock or a heartbeat. So the documents that differ from the base are compressed,
with the base as the dictionary, and become part of the head's name. Such a transaction is a single rename.
"""

from __future__ import annotations

import json
import zlib
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Mapping
from dataclasses import dataclass, field

from hacore.drivers.stores import is_selected
from hacore.drivers.stores.pmxcfs_worker import base_of, revision_of
from hacore.protocol.requests import JSON, Document

REMOVALS_KEPT = 100
"""How many removals are remembered, for ``has_changed``."""
MAX_HEAD_LENGTH = 255 - len("head.")
"""The usual limit of a file name, so that the directory can be copied to other file systems."""
RAW_DEFLATE = -zlib.MAX_WBITS
"""Selects zlib's format without a header."""


@dataclass
class Content:
    """The documents of one revision."""

    documents: dict[str, Document] = field(default_factory=dict)
    removed: dict[str, int] = field(default_factory=dict)
    """The revision in which a document was removed, for the latest removals."""
    forgotten: int = 0
    """The newest revision whose removals are no longer known."""

    @classmethod
    def of(cls, head: str, base_text: str) -> Content:
        """Return the content at a head, given the text of its base. Raises ValueError if either is damaged."""
        try:
            content = json.loads(base_text)
            if base_of(head) != head:
                patch = urlsafe_b64decode(head.split(".")[2])
                text = zlib.decompressobj(RAW_DEFLATE, base_text.encode()).decompress(patch)
                content["documents"].update(json.loads(text))
            documents = {key: Document(value, revision) for key, (value, revision) in content["documents"].items()}
            return cls(documents, content["removed"], content["forgotten"])
        except (LookupError, TypeError, AttributeError, zlib.error) as problem:
            raise ValueError(problem) from problem

    def patched_head(self, name: str, base: str, base_text: str) -> str | None:
        """Return the head ``name`` with the changes since ``base``; None if they are too long or include a removal."""
        since = revision_of(base)
        if any(revision > since for revision in self.removed.values()):
            return None
        changed = {
            key: [document.value, document.revision]
            for key, document in self.documents.items()
            if document.revision > since
        }
        deflate = zlib.compressobj(zlib.Z_BEST_COMPRESSION, wbits=RAW_DEFLATE, zdict=base_text.encode())
        patch = deflate.compress(json.dumps(changed, separators=(",", ":")).encode()) + deflate.flush()
        head = f"{name}.{urlsafe_b64encode(patch).decode()}.{base}"
        return head if len(head) <= MAX_HEAD_LENGTH else None

    def has_changed(self, since: int, prefixes: tuple[str, ...]) -> bool:
        """See :meth:`hacore.drivers.stores.Store.has_changed`."""
        revisions = {**self.removed, **{key: document.revision for key, document in self.documents.items()}}
        return since < self.forgotten or any(
            revision > since and is_selected(key, prefixes) for key, revision in revisions.items()
        )

    def can_follow(self, earlier: Content, revision: int) -> bool:
        """Whether all differences from ``earlier``, the content at ``revision``, were written after that revision."""
        revisions = {**self.removed, **{key: document.revision for key, document in self.documents.items()}}
        return all(
            revisions.get(key, self.forgotten) > revision or self.documents.get(key) == earlier.documents.get(key)
            for key in self.documents.keys() | earlier.documents.keys()
        )

    def to_json(self) -> str:
        """Return the text of a base. Recent documents come last, because a patch can refer to the last 32 kB only."""
        by_age = sorted(self.documents.items(), key=lambda item: item[1].revision)
        documents = {key: [document.value, document.revision] for key, document in by_age}
        content = {"documents": documents, "removed": self.removed, "forgotten": self.forgotten}
        return json.dumps(content, separators=(",", ":"))

    def write(self, writes: Mapping[str, JSON], revision: int) -> None:
        """Apply ``writes`` as the transaction ``revision``; None removes a document."""
        for key, value in writes.items():
            if value is not None:
                self.documents[key] = Document(value, revision)
                self.removed.pop(key, None)
            elif self.documents.pop(key, None):
                self.removed[key] = revision
        while len(self.removed) > REMOVALS_KEPT:
            oldest = min(self.removed, key=lambda key: self.removed[key])
            self.forgotten = max(self.forgotten, self.removed.pop(oldest))
