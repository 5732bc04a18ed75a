"""The instructions that commands give to the master: one type per verb.

The queue stores an instruction as text, in the words of Proxmox VE HA: the tag of its type, and then its fields, as in
``migrate proc:web node2``. Only this module writes and parses that text.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from math import isinf
from typing import TypeAlias, get_args

from msgspec.structs import astuple

from hacore.core.documents.names import check_node, check_sid
from hacore.core.documents.operator_documents import Command, Commands
from hacore.core.errors import InvalidInputError
from hacore.core.protocol.immutable import Immutable


class CommandError(InvalidInputError):
    """A command that is malformed or cannot be carried out; the message gives the reason."""


class _Tagged(Immutable):
    @property
    def verb(self) -> str:
        """The first word of the text."""
        return str(self.__struct_config__.tag)

    @property
    def text(self) -> str:
        """The instruction as the queue stores it."""
        words = (self.verb, *astuple(self))
        return " ".join(map(str, words))


class MigrateService(_Tagged, tag="migrate"):
    """Move a service, live if its type supports that."""

    sid: str
    node: str


class RelocateService(_Tagged, tag="relocate"):
    """Stop a service, and start it on another node."""

    sid: str
    node: str


class StopService(_Tagged, tag="stop"):
    """Stop a service, with this timeout in place of its own."""

    sid: str
    timeout_s: int


class CancelMove(_Tagged, tag="cancel-move"):
    """Abort the live move of a service."""

    sid: str


class DrainNode(_Tagged, tag="enable-node-maintenance"):
    """Move all services away from a node."""

    node: str


class ResumeNode(_Tagged, tag="disable-node-maintenance"):
    """End the drain of a node."""

    node: str


class FenceNode(_Tagged, tag="fence"):
    """Treat a node as lost, even if it is online."""

    node: str


class ConfirmOff(_Tagged, tag="confirm-off"):
    """Confirm that a node was off while its lock had this revision."""

    node: str
    revision: int


class DisarmCluster(_Tagged, tag="disarm-ha"):
    """Pause the cluster, in the mode ``freeze`` or ``ignore``."""

    mode: str


class ArmCluster(_Tagged, tag="arm-ha"):
    """End a pause of the cluster."""


class BeginShutdown(_Tagged, tag="shutdown-cluster"):
    """Stop all services for a shutdown of the cluster."""


class EndShutdown(_Tagged, tag="resume-cluster"):
    """Return all services to their requested states after a shutdown."""


MoveInstruction: TypeAlias = MigrateService | RelocateService
ServiceInstruction: TypeAlias = MoveInstruction | StopService | CancelMove
NodeInstruction: TypeAlias = DrainNode | ResumeNode | FenceNode | ConfirmOff
Instruction: TypeAlias = ServiceInstruction | NodeInstruction | DisarmCluster | ArmCluster | BeginShutdown | EndShutdown
INSTRUCTION_TYPES = {kind.__struct_config__.tag: kind for kind in get_args(Instruction)}
"""By verb."""


def _parse_timeout(word: str) -> int:
    if not word.isdecimal() or isinf(float(word)):
        raise CommandError(f"bad timeout '{word}': write whole seconds")
    return int(word)


def _parse_revision(word: str) -> int:
    if not word.isdecimal():
        raise CommandError(f"bad revision '{word}': write the revision of the node's lock")
    return int(word)


def _parse_mode(word: str) -> str:
    if word not in {"freeze", "ignore"}:
        raise CommandError(f"bad mode '{word}': write freeze or ignore")
    return word


class _Argument(Immutable):
    metavar: str
    parse: Callable[[str], object]


_ARGUMENTS = {
    "sid": _Argument("SID", check_sid),
    "node": _Argument("NODE", check_node),
    "timeout_s": _Argument("SECONDS", _parse_timeout),
    "revision": _Argument("REVISION", _parse_revision),
    "mode": _Argument("MODE", _parse_mode),
}
"""By the name of a field."""


def parse_instruction(text: str) -> Instruction:
    """Return the instruction in a command's text. Raises CommandError or InvalidNameError if the text is malformed."""
    verb, *words = text.split() or [""]
    if verb not in INSTRUCTION_TYPES:
        raise CommandError(f"unknown command '{verb}'; known commands: {', '.join(INSTRUCTION_TYPES)}")
    kind = INSTRUCTION_TYPES[verb]
    arguments = [_ARGUMENTS[name] for name in kind.__struct_fields__]
    if len(words) != len(arguments):
        usage = [verb, *(argument.metavar for argument in arguments)]
        raise CommandError(f"write: {' '.join(usage)}")
    values = [argument.parse(word) for argument, word in zip(arguments, words, strict=True)]
    instruction: Instruction = kind(*values)
    return instruction


def find_instruction(text: str) -> Instruction | None:
    """Return the instruction in a command's text; None if the text is malformed."""
    try:
        return parse_instruction(text)
    except ValueError:
        return None


def list_instructions(commands: Iterable[Command]) -> list[Instruction]:
    """Return the instructions of these commands, without the malformed ones, which the master will refuse."""
    found = (find_instruction(command.text) for command in commands)
    return [instruction for instruction in found if instruction is not None]


def append_command(queue: Commands, instruction: Instruction, queued_at_s: float | None = None) -> Commands:
    """Return the queue with one more command. Raises CommandError or InvalidNameError for an invalid argument."""
    checked = parse_instruction(instruction.text)
    last = queue.last_id + 1
    return Commands(last, [*queue.queue, Command(last, checked.text, queued_at_s)])
