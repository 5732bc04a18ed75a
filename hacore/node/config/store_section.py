"""Changes the section ``[store]`` in the text of a hacore.toml. The operator's comments and layout stay as they are.

Import this module only for a change, because tomlkit would cost each daemon memory, and each command time.
"""

from collections.abc import Collection

import tomlkit
from tomlkit.items import Array, Table

from hacore.node.stores.etcd_connection import EtcdEndpoint


def replace_shape(text: str, endpoints: Collection[str], *, is_pair: bool) -> str:
    """Return the text with these settings. The text must be a valid configuration for etcd."""
    document = tomlkit.parse(text)
    store = document["store"]
    _update_endpoints(store["endpoints"], endpoints)
    if not is_pair:
        store.pop("pair", None)
    elif "pair" in store or not isinstance(store, Table):  # not with a header: inline, or as dotted keys
        store["pair"] = True
    else:
        _add_pair(store)
    return document.as_string()


def _update_endpoints(listed: Array, endpoints: Collection[str]) -> None:
    """Change the list in place, so that each endpoint keeps its comment. A new member of this machine comes first."""
    # One endpoint per line: in a free layout with comments, tomlkit can lose a comma, or put a value into a comment.
    listed.multiline("\n" in listed.as_string())
    for url in listed.unwrap():
        if url not in endpoints:
            listed.remove(url)
    for url in endpoints:
        if url not in listed:
            position = 0 if EtcdEndpoint(url).is_local else len(listed)
            listed.insert(position, url)


def _add_pair(store: Table) -> None:
    """Add ``pair`` after the last key. tomlkit would add it after the comments that introduce the next section."""
    body = store.value.body
    end = max(number for number, (key, _) in enumerate(body, 1) if key)
    comments = body[end:]
    del body[end:]
    store["pair"] = tomlkit.item(True).comment("hacore keeps this up to date")
    body.extend(comments)
