"""``hacore --completion``: complete commands, options, services and nodes in the shell."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Annotated, TypeAlias

import click

from hacore.admin.api.store_access import connect_store, read
from hacore.core.documents.node_list import node_names_of
from hacore.core.documents.resources import resources_of
from hacore.core.protocol.store_requests import Snapshot

BASH_SCRIPT = r"""
_hacore_completion() {
    local line=${COMP_LINE:0:COMP_POINT} words type value
    read -ra words <<< "$line"
    [[ $line == *' ' ]] && words+=('')
    local typed=${words[-1]%"$2"}
    COMPREPLY=()
    while IFS=, read -r type value; do
        case $type in
            plain) COMPREPLY+=("${value#"$typed"}") ;;
            dir | file) compopt -o default ;;
        esac
    done < <(env COMP_WORDS="$line" COMP_CWORD=$((${#words[@]} - 1)) _HACORE_COMPLETE=bash_complete "$1")
}
complete -F _hacore_completion hacore
"""
"""Replaces click's script, because bash splits its COMP_WORDS at the colon of a service id."""


def format_script(command: click.Command, shell: str) -> str:
    """Return the script with which the Tab key completes commands, options, services and nodes."""
    from click.shell_completion import get_completion_class

    if shell == "bash":
        return BASH_SCRIPT.strip()
    script = get_completion_class(shell)
    assert script is not None
    return script(command, {}, "hacore", "_HACORE_COMPLETE").source()


def _complete(
    list_names: Callable[[Snapshot], Iterable[str]], ctx: click.Context, _: click.Parameter, typed: str
) -> list[str]:
    """Return the matching names; none after any error, whose message would garble the line that is being typed."""
    with suppress(Exception), connect_store(ctx.find_root().params["directory"].expanduser()) as store:
        return sorted(name for name in list_names(read(store)) if name.startswith(typed))
    return []


complete_service = partial(_complete, resources_of)
complete_node = partial(_complete, node_names_of)
Service: TypeAlias = Annotated[str, click.argument("sid", metavar="SERVICE", shell_complete=complete_service)]
OptionalService: TypeAlias = Annotated[
    str | None, click.argument("sid", metavar="[SERVICE]", required=False, shell_complete=complete_service)
]
Node: TypeAlias = Annotated[str, click.argument("node", shell_complete=complete_node)]
OptionalNode: TypeAlias = Annotated[str | None, click.argument("node", required=False, shell_complete=complete_node)]
_complete_subject = partial(_complete, lambda snapshot: [*resources_of(snapshot), *node_names_of(snapshot)])
ServiceOrNode: TypeAlias = Annotated[
    str, click.argument("subject", metavar="[SERVICE|NODE]", default="", shell_complete=_complete_subject)
]
