"""What a machine remembers of its store's generation, and what it does when it meets a higher one.

Old machines once ran every service a second time after `cluster recover`, although each confirmation was true. The only
guard asked the peer once, passed if the peer was silent, and remembered nothing.

A machine takes the generation of the store that it joins. A higher one shows that the others have continued without it.
It then marks its etcd member as outdated, and uses no lower generation again. Both are on disk, so they also hold
after a boot without a network. A lower generation never changes anything, so an old message is harmless.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import chain

import msgspec

from hacore.core.documents.document_codec import dump
from hacore.core.documents.document_keys import PAIR_KEY
from hacore.core.documents.generation import GENERATION_FILE, OUTDATED_FILE, generation_of
from hacore.core.documents.settings_document import FenceDevice, settings_of
from hacore.core.documents.shape import permits_takeover
from hacore.core.evidence.reset import PowerHistory, is_explicit, shows_power_loss
from hacore.core.membership import etcd_member
from hacore.core.membership.etcd_member import read_generation, write_durably
from hacore.core.membership.machine_requests import (
    HasPath,
    LoadConfig,
    QueryDevices,
    ReadFile,
    ResetMachine,
)
from hacore.core.membership.unit_control import reload_units, stop_unit
from hacore.core.protocol.requests import RequestGenerator
from hacore.core.protocol.store_requests import Snapshot

STATE_DIRECTORY = "/var/lib/hacore"
DEVICES_FILE = f"{STATE_DIRECTORY}/fence-devices.json"
"""A copy of the setting ``fencing``, because `hacore cluster recover` cannot read the store."""
CREDIBLE_FILE = f"{etcd_member.ETCD_DIRECTORY}/peer-devices.json"
"""In a pair: the peer's devices whose "off" counts, also after a boot. Any other may belong to a spare machine."""
LEFT_BEHIND = "the cluster was recovered or restored without it"
REJOIN_ADVICE = (
    "run `hacore node join root@NODE --replace` here, with a NODE that has continued; "
    "after `hacore cluster restore`, first empty this machine as docs/disasters.md#an-old-machine shows; "
    "if the newer store is lost for good, run `hacore cluster recover`"
)


def _record_higher_generation(number: int) -> RequestGenerator[None]:
    """Remember that this generation exists, and that the member's data does not belong to it."""
    if (yield from etcd_member.has_etcd_data()):  # first, because afterwards the generation is no longer higher
        yield from etcd_member.install_unit_settings()
        yield from write_durably(OUTDATED_FILE, "")
    yield from etcd_member.write_generation(number)


def give_up_store(number: int) -> RequestGenerator[None]:
    """Record a higher generation, and stop the member, so that other old machines get no quorum from it."""
    if number <= (yield from read_generation()):  # the member has rejoined since the number was observed
        return
    yield from _record_higher_generation(number)
    if (yield from HasPath(OUTDATED_FILE)):
        yield from reload_units()
        yield from stop_unit("etcd", etcd_member.STOP_TIMEOUT_S)


def reset_machine() -> RequestGenerator[None]:
    """Reset the machine without stopping anything. An orderly stop could hang, or leave frozen services running."""
    yield from ResetMachine()


def leave_running_store(number: int) -> RequestGenerator[None]:
    """Record a higher generation, and reset the machine even if that fails: its services may be running twice."""
    with suppress(OSError):
        yield from _record_higher_generation(number)
    yield from reset_machine()


def explain_refusal(snapshot: Snapshot | None, *, needs_note: bool) -> RequestGenerator[tuple[str, str] | None]:
    """Return why this machine must start no daemons, and the remedy; or None. ``snapshot``: of any store that answers.

    ``needs_note``: also check that the member of a pair is current.
    """
    if (yield from HasPath(OUTDATED_FILE)):
        return f"this machine is outdated, and runs no services: {LEFT_BEHIND}", REJOIN_ADVICE
    if snapshot is None:
        return None
    if generation_of(snapshot).number < (yield from read_generation()):
        remedy = (
            f"switch the machines of that store off, or {REJOIN_ADVICE}; to use it anyway, delete {GENERATION_FILE}"
        )
        return f"the store that answers this machine is outdated: {LEFT_BEHIND}", remedy
    if needs_note and (yield from _lacks_note(snapshot)):
        problem = "this machine starts no services yet, because the other one may have continued without it"
        return (
            problem,
            "see `systemctl status hacore-takeover`; if the other machine is off, run `hacore cluster recover`",
        )
    return None


def _lacks_note(snapshot: Snapshot) -> RequestGenerator[bool]:
    # A pair may have begun or ended while this machine was off, and only its daemons correct hacore.toml.
    if not snapshot[PAIR_KEY].value or not (yield from etcd_member.has_etcd_data()):
        return False
    # While a pair ends, its machines have no notes. Only a lone voter then lacks evidence about its peer.
    if not permits_takeover(snapshot):
        return (yield from etcd_member.is_only_voter((yield from etcd_member.read_own_address())))
    return (yield from LoadConfig()).is_pair and not (yield from HasPath(etcd_member.CURRENT_FILE))


# --------------------------------------------------------------------------------------------- the others' devices


def is_reported_off(levels: Sequence[Sequence[FenceDevice]]) -> RequestGenerator[bool]:
    """Whether all devices of one level are credible and report off, and no device reports on."""
    states = yield from QueryDevices([*chain.from_iterable(levels)])
    credible = yield from _read_credible_devices()
    return shows_power_loss(dump(levels), states, dump(credible))


def _read_credible_devices() -> RequestGenerator[list[FenceDevice]]:
    try:
        devices = msgspec.json.decode((yield from ReadFile(CREDIBLE_FILE)), type=list[FenceDevice])
    except msgspec.DecodeError:
        return []
    return [device for device in devices if is_explicit(dump(device))]


def save_credible_devices(
    levels: Sequence[Sequence[FenceDevice]], histories: Sequence[PowerHistory]
) -> RequestGenerator[None]:
    """Record the devices that have an explicit "off", and have reported on when the peer was last alive."""
    saved = yield from _read_credible_devices()
    credible = []
    for device, history in zip(chain.from_iterable(levels), histories, strict=True):
        if history.counts_after_boot(is_saved=device in saved) and is_explicit(dump(device)):
            credible.append(device)
    if credible != saved:
        yield from write_durably(CREDIBLE_FILE, msgspec.json.encode(credible).decode(), 0o600)


def save_devices(snapshot: Snapshot) -> RequestGenerator[None]:
    """Copy the fence devices in valid documents to the disk, if they have changed."""
    text = msgspec.json.encode(settings_of(snapshot).fencing).decode()
    if text != ((yield from ReadFile(DEVICES_FILE)) or "{}"):
        yield from write_durably(DEVICES_FILE, text, 0o600)


def find_powered_nodes(own_node: str) -> RequestGenerator[list[str]]:
    """Return the other nodes of which a saved device reports on."""
    try:
        fencing = msgspec.json.decode((yield from ReadFile(DEVICES_FILE)), type=dict[str, list[list[FenceDevice]]])
    except msgspec.DecodeError:
        return []
    asked = []
    for node in sorted(fencing.keys() - {own_node}):
        asked += [(node, device) for device in chain(*fencing[node])]
    states = yield from QueryDevices([device for _, device in asked])
    return [node for (node, _), state in zip(asked, states, strict=True) if state == "on"]
