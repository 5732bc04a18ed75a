"""This machine's etcd member: its settings and its data, how it joins, and how it is forced to continue alone.

The unit etcd.service runs it; docs/install.md#etcd-on-each-node explains the settings. Each step can be repeated after
an interruption. Steps raise OperationFailedError, StoreError and OSError.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence

from msgspec import DecodeError, json
from msgspec.structs import replace

from hacore.core.documents.generation import GENERATION_FILE, GENERATION_KEY, OUTDATED_FILE, generation_of
from hacore.core.documents.shape import find_host
from hacore.core.errors import StoreUnavailableError
from hacore.core.evidence.observations import EtcdMember
from hacore.core.membership.machine_requests import (
    CLIENT_PORT,
    PEER_PORT,
    AddLearner,
    AskEtcdMembers,
    CallStore,
    HasPath,
    ListEtcdMembers,
    ListForcedEtcdMembers,
    MakeDirectory,
    ReadFile,
    RemoveEtcdMember,
    RemovePath,
    RenamePath,
    ReportStep,
    SyncDirectory,
    TakeoverCause,
    WriteFile,
)
from hacore.core.membership.unit_control import control_unit, reload_units, start_unit, stop_unit
from hacore.core.protocol.job_requests import WORKED_FILE
from hacore.core.protocol.requests import RequestGenerator, ask
from hacore.core.protocol.round_requests import Clock, WallClock
from hacore.core.protocol.store_requests import Read, Snapshot

ETCD_DIRECTORY = "/etc/etcd"
ETCD_MEMBER_NAME = "hacore-etcd-member"
"""A name in the certificates of etcd's members only. They accept no other certificate on their port for peers, where
etcd asks for no password."""
SETTINGS_DIRECTORY = "/etc/default"
SETTINGS_FILE = f"{SETTINGS_DIRECTORY}/etcd"
DATA_PARENT = "/var/lib/etcd"
DATA_DIRECTORY = f"{DATA_PARENT}/hacore"
OUTDATED_DIRECTORY = f"{DATA_DIRECTORY}.outdated"
REJOIN_FILE = f"{DATA_DIRECTORY}.rejoining"
"""Names the directory into which a rejoin puts the data, from before that until the new member is current."""

HEADING = "# The etcd member of a hacore cluster. hacore does not change this file once the member has started.\n"
SETTINGS = """\
ETCD_NAME={name}
ETCD_DATA_DIR={data}
ETCD_LISTEN_CLIENT_URLS={client_url}
ETCD_ADVERTISE_CLIENT_URLS={client_url}
ETCD_LISTEN_PEER_URLS={peer_url}
ETCD_INITIAL_ADVERTISE_PEER_URLS={peer_url}
ETCD_INITIAL_CLUSTER={cluster}
ETCD_INITIAL_CLUSTER_STATE={state}
ETCD_CERT_FILE={files}/member.pem
ETCD_KEY_FILE={files}/member.key
ETCD_TRUSTED_CA_FILE={files}/ca.pem
ETCD_CLIENT_CERT_AUTH=true
ETCD_PEER_CERT_FILE={files}/member.pem
ETCD_PEER_KEY_FILE={files}/member.key
ETCD_PEER_TRUSTED_CA_FILE={files}/ca.pem
ETCD_PEER_CLIENT_CERT_AUTH=true
ETCD_PEER_CERT_ALLOWED_HOSTNAME={member_name}
ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION=true
ETCD_BCRYPT_COST=4
ETCD_PRE_VOTE=true
ETCD_ELECTION_TIMEOUT=500
ETCD_HEARTBEAT_INTERVAL=50
ETCD_BACKEND_BATCH_INTERVAL=10s
ETCD_AUTO_COMPACTION_MODE=periodic
ETCD_AUTO_COMPACTION_RETENTION=10m
ETCD_SNAPSHOT_COUNT=1000
ETCD_EXPERIMENTAL_SNAPSHOT_CATCHUP_ENTRIES=500
"""
"""The experimental names work up to etcd 3.6. For later releases, see _RENAME_SCRIPT."""
IDENTITY_PREFIXES = ("ETCD_NAME=", "ETCD_LISTEN_CLIENT_U", "ETCD_LISTEN_PEER_", "ETCD_ADVERTISE_", "ETCD_INITIAL_")

STOP_TIMEOUT_S = 3.0
"""The stop of etcd 3.5.16 can hang, and systemd would wait 90 s. A takeover must survive a crash at any step anyway."""

FORCED_PORT = 2381
FORCED_SETTINGS = """\
# hacore is making this member continue alone. If that was interrupted, run `hacore cluster recover`.
# Do not delete this file.
ETCD_FORCE_NEW_CLUSTER=true
# Neither daemons nor the old members must reach it meanwhile.
ETCD_LISTEN_CLIENT_URLS={client_url}
ETCD_PEER_TRUSTED_CA_FILE=
# The database may have entries that the log has dropped. After a snapshot, new members copy the database instead.
ETCD_SNAPSHOT_COUNT=1
"""
CAUSE = "# For the history: "
MAY_BE_OLD = "# Its data may be old.\n"
NEW_GENERATION = "# Its new generation: "
DECISION_FILE = f"{ETCD_DIRECTORY}/takeover"
HOLD_FILE = "/run/hacore-etcd-held"
CLUSTER_DIRECTORY = "/etc/hacore"
CURRENT_FILE = "/run/hacore-takeover/current.json"
"""Exists while the member of a pair is current."""
PROBE_FILE = f"{DATA_PARENT}/hacore.probe"

RENAMED_FILE = "/run/hacore-etcd-renamed"
_RENAME_SCRIPT = (
    'program=$$(systemctl show --value --property=ExecStart %n | cut -d" " -f2 | cut -d= -f2); '
    'if $$program --version | grep -Eq "^etcd Version: (3[.]([7-9]|[1-9][0-9])|[4-9])"; then '
    'sed -nE "s/^ETCD_(EXPERIMENTAL_)?(PEER_SKIP_CLIENT_SAN_|SNAPSHOT_CATCHUP_)/ETCD_\\\\2/p" '
    f"{SETTINGS_FILE}; fi > {RENAMED_FILE}"
)
"""Gives the experimental settings their new names, if the unit is about to start etcd 3.7 or later.

No file serves all releases: 3.5 has only the old names, 3.7 only the new ones, and 3.6 does not start with both. The
program may change between any two starts, so each start decides.
"""

UNIT_DIRECTORY = "/etc/systemd/system/etcd.service.d"
UNIT_FILE = f"{UNIT_DIRECTORY}/hacore.conf"
UNIT_SETTINGS = f"""\
# Written by hacore. etcd exits if its address is not up yet, and the package's unit would not start it again.
[Unit]
After=network-online.target
StartLimitIntervalSec=0
ConditionPathExists=!{HOLD_FILE}
ConditionPathExists=!{OUTDATED_FILE}

[Service]
Restart=always
RestartSec=2
# Without a majority, etcd may never finish its stop, and delay the reboot that restores the majority.
TimeoutStopSec=15
# etcd 3.7 ignores the settings that have EXPERIMENTAL_ in their names.
ExecStartPre=-+/bin/sh -c '{_RENAME_SCRIPT}'
EnvironmentFile=-{RENAMED_FILE}
EnvironmentFile=-{DECISION_FILE}
"""


def format_url(address: str, port: int) -> str:
    return f"https://[{address}]:{port}" if ":" in address else f"https://{address}:{port}"


def is_etcd_configured() -> RequestGenerator[bool]:
    """Whether hacore has written etcd's settings."""
    return (yield from ReadFile(SETTINGS_FILE)).startswith(HEADING)


def has_etcd_data() -> RequestGenerator[bool]:
    """Whether the etcd member has started before. etcd creates its log last, and atomically."""
    return (yield from HasPath(f"{DATA_DIRECTORY}/member/wal"))


def start_etcd_member(name: str, address: str, peer_urls: Mapping[str, str]) -> RequestGenerator[None]:
    """Start this machine's etcd member among ``peer_urls``, by name. If it is the only one, it creates the cluster."""
    is_new = not (yield from has_etcd_data())
    if is_new:
        settings = format_settings(name, address, peer_urls)
        settings = _keep_changed_settings((yield from ReadFile(SETTINGS_FILE)), settings)
        yield from write_durably(SETTINGS_FILE, settings)  # a power loss must not leave a voter that does not start
        yield from _clear_outdated_mark()  # it was for earlier data, and outlasts a purge of etcd-server
    yield from install_unit_settings()
    yield from start_unit("etcd", restart=is_new)
    # Otherwise the first etcd member would create an empty cluster if it ever lost its data.
    if not (yield from has_etcd_joined()):
        settings = yield from ReadFile(SETTINGS_FILE)
        yield from write_durably(SETTINGS_FILE, settings.replace("_STATE=new", "_STATE=existing"))


def write_durably(path: str, text: str, mode: int = 0o644) -> RequestGenerator[None]:
    """Replace a file, so that a power loss cannot undo that."""
    yield from WriteFile(path, text, mode)
    yield from SyncDirectory(path.rpartition("/")[0])


def format_settings(name: str, address: str, peer_urls: Mapping[str, str]) -> str:
    return SETTINGS.format(
        name=name,
        data=DATA_DIRECTORY,
        client_url=format_url(address, CLIENT_PORT),
        peer_url=format_url(address, PEER_PORT),
        cluster=",".join(f"{peer}={url}" for peer, url in peer_urls.items()),
        state="new" if len(peer_urls) == 1 else "existing",
        files=ETCD_DIRECTORY,
        member_name=ETCD_MEMBER_NAME,
    )


def _keep_changed_settings(old: str, settings: str) -> str:
    """Return the new file. A member that joins again gets only new URLs, and so keeps an operator's changes."""
    if not old.startswith(HEADING):
        return HEADING + settings
    kept = [line for line in old.splitlines() if not line.startswith(IDENTITY_PREFIXES)]
    identity = [line for line in settings.splitlines() if line.startswith(IDENTITY_PREFIXES)]
    return "\n".join([*kept, *identity, ""])


def install_unit_settings() -> RequestGenerator[None]:
    """Write the drop-in of etcd's unit. It takes effect when systemd reloads its units."""
    yield from MakeDirectory(UNIT_DIRECTORY)
    yield from write_durably(UNIT_FILE, UNIT_SETTINGS)


def refresh_unit_settings() -> RequestGenerator[None]:
    """Replace a drop-in that another release of hacore has written. The member is not restarted."""
    if (yield from ReadFile(UNIT_FILE)) not in {"", UNIT_SETTINGS}:
        yield from install_unit_settings()
        yield from reload_units()


def has_etcd_joined() -> RequestGenerator[bool]:
    """Whether the settings are those of an etcd member of an existing cluster."""
    return "_STATE=existing" in (yield from ReadFile(SETTINGS_FILE))


def read_setting(name: str) -> RequestGenerator[str]:
    """Return one of the member's settings; "" if hacore has set up no member."""
    text = yield from ReadFile(SETTINGS_FILE)
    lines = text.splitlines() if text.startswith(HEADING) else []
    settings = {}
    for line in lines:
        key, _, value = line.partition("=")
        settings[key] = value
    return settings.get(name, "")


def read_own_address() -> RequestGenerator[str]:
    return find_host((yield from read_setting("ETCD_INITIAL_ADVERTISE_PEER_URLS")))


def move_to_address(address: str) -> RequestGenerator[None]:
    """Stop the member, and put this address into its settings. etcd's list of members still has the old one."""
    old = yield from read_own_address()
    yield from stop_unit("etcd", STOP_TIMEOUT_S)
    for path in (DECISION_FILE, SETTINGS_FILE):  # in this order, because the last one has the old address
        text = yield from ReadFile(path)
        if text:
            for port in (CLIENT_PORT, PEER_PORT, FORCED_PORT):
                text = text.replace(format_url(old, port), format_url(address, port))
            yield from write_durably(path, text)


def read_generation() -> RequestGenerator[int]:
    text = (yield from ReadFile(GENERATION_FILE)).strip()
    return int(text) if text.isdecimal() else 0


def write_generation(number: int) -> RequestGenerator[None]:
    if number != (yield from read_generation()):
        yield from WriteFile(GENERATION_FILE, f"{number}\n")
    yield from SyncDirectory(CLUSTER_DIRECTORY)  # also if an earlier attempt was interrupted before this


# ------------------------------------------------------------------------------------------------ asking members


def ask_for_generation(address: str) -> RequestGenerator[int | None]:
    """Return the generation that the member at this address confirms; None if it confirms no call."""
    answer = yield from CallStore(Read((GENERATION_KEY,)), address)
    return generation_of(answer).number if isinstance(answer, Snapshot) else None


def has_quorum(address: str) -> RequestGenerator[bool]:
    """Whether the member at this address confirms a call."""
    return isinstance((yield from CallStore(Read(()), address)), Snapshot)


def is_only_voter(address: str) -> RequestGenerator[bool]:
    members = yield from AskEtcdMembers(address)
    return [find_host(member.peer_url) for member in members if not member.is_learner] == [address]


def find_member(members: list[EtcdMember], address: str) -> EtcdMember | None:
    return next((member for member in members if member.peer_url == format_url(address, PEER_PORT)), None)


# ------------------------------------------------------------------------------------------------------- joining


def discard_failing_member(endpoints: Sequence[str], address: str) -> RequestGenerator[None]:
    """Remove this machine's member and put its data aside, unless it works in the store at these endpoints."""
    if not (yield from HasPath(DATA_DIRECTORY)):
        return
    if listed := find_member((yield from ListEtcdMembers(endpoints)), address):
        if (yield from _is_working(address, listed.id)):
            return
        # This needs a quorum, so it shows that the others have all data.
        yield from RemoveEtcdMember(endpoints, listed.id)
    aside = yield from put_data_aside()
    yield from ReportStep(f"the data of the old etcd member is now in {aside}")


def drop_outdated_member() -> RequestGenerator[None]:
    """Give up a member that is marked as outdated, on a machine that rejoins without a vote."""
    if not (yield from HasPath(OUTDATED_FILE)):
        return
    yield from control_unit("disable", "etcd")
    if (yield from HasPath(DATA_DIRECTORY)):
        aside = yield from put_data_aside()
        yield from ReportStep(f"the data of the old etcd member is now in {aside}")
    yield from _clear_outdated_mark()  # last, because the mark keeps the old member from starting


def _is_working(address: str, member_id: str) -> RequestGenerator[bool]:
    """Whether this machine's etcd member has this id, and confirms calls or is the learner of an interrupted join."""
    own = find_member((yield from AskEtcdMembers(address)), address)
    return own is not None and own.id == member_id and (own.is_learner or (yield from has_quorum(address)))


def add_learner(endpoints: Sequence[str], name: str, address: str) -> RequestGenerator[None]:
    """Add the member without a vote, unless it is listed, and start it."""
    peer_url = format_url(address, PEER_PORT)
    # A member that has lost its data must get a new id: under the old one, it could vote twice in an election.
    if not (yield from has_etcd_data()):
        old = find_member((yield from ListEtcdMembers(endpoints)), address)
        if old and old.name:
            yield from RemoveEtcdMember(endpoints, old.id)
    members = yield from AddLearner(endpoints, peer_url)
    others = {other.name or other.id: other.peer_url for other in members if other.peer_url != peer_url}
    if not (yield from has_etcd_data()):
        yield from _take_generation(others.values())
    yield from start_etcd_member(name, address, others | {name: peer_url})


def _take_generation(peer_urls: Iterable[str]) -> RequestGenerator[None]:
    """Record that the member, which has no data yet, belongs to the store of these members."""
    for url in peer_urls:
        number = yield from ask_for_generation(find_host(url))
        if number is not None:
            yield from write_generation(number)
            return
    raise StoreUnavailableError("no etcd member has answered with the store's generation", "repeat this command")


def _clear_outdated_mark() -> RequestGenerator[None]:
    yield from RemovePath(OUTDATED_FILE)
    yield from SyncDirectory(ETCD_DIRECTORY)


def put_data_aside() -> RequestGenerator[str]:
    """Stop the member, rename its data, and return the new name."""
    aside = yield from _choose_free_name()
    yield from _move_data(aside)
    return aside


def begin_rejoin(*, is_disposable: bool) -> RequestGenerator[None]:
    """Put the data aside, and note where, for `recover`. Disposable data is kept only until the next departure."""
    if (yield from find_old_copy()):  # the data is that of a learner, and must not replace the copy
        yield from put_data_aside()
        return
    aside = OUTDATED_DIRECTORY if is_disposable else (yield from _choose_free_name())
    yield from RemovePath(aside)
    yield from write_durably(REJOIN_FILE, aside)
    yield from _move_data(aside)


def _choose_free_name() -> RequestGenerator[str]:
    number = 1
    while (yield from HasPath(_name_old_data(number))):
        number += 1
    return _name_old_data(number)


def _name_old_data(number: int) -> str:
    return f"{DATA_DIRECTORY}.old{number}"


def _move_data(aside: str) -> RequestGenerator[None]:
    yield from RemovePath(CURRENT_FILE)
    yield from stop_unit("etcd", STOP_TIMEOUT_S)
    yield from clear_decision()  # first, because a forced start without data could create an empty cluster
    yield from RemovePath(HOLD_FILE)
    yield from RenamePath(DATA_DIRECTORY, aside)
    yield from SyncDirectory(DATA_PARENT)


def find_old_copy() -> RequestGenerator[str]:
    """Return the directory that an unfinished rejoin has put aside; "" if there is none, or if that is in doubt."""
    aside = yield from ReadFile(REJOIN_FILE)
    if not (aside or (yield from has_etcd_data()) or (yield from HasPath(_name_old_data(1)))):
        aside = OUTDATED_DIRECTORY  # release 0.3.0 leaves no note
    return aside if aside and (yield from HasPath(aside)) else ""


def finish_rejoin() -> RequestGenerator[None]:
    if (yield from HasPath(REJOIN_FILE)):
        yield from RemovePath(REJOIN_FILE)
        yield from SyncDirectory(DATA_PARENT)


def restore_old_copy(aside: str) -> RequestGenerator[None]:
    """Undo an unfinished rejoin. The member is stopped afterwards."""
    yield from stop_unit("etcd", STOP_TIMEOUT_S)
    if (yield from HasPath(DATA_DIRECTORY)):
        yield from put_data_aside()
    yield from RenamePath(aside, DATA_DIRECTORY)
    yield from SyncDirectory(DATA_PARENT)
    yield from finish_rejoin()


# ----------------------------------------------------------------------------- the actions of the takeover table


def note_working() -> RequestGenerator[None]:
    yield from WriteFile(WORKED_FILE, str((yield from ask(Clock()))))


def hold_member() -> RequestGenerator[None]:
    yield from WriteFile(HOLD_FILE, "")
    yield from stop_unit("etcd", STOP_TIMEOUT_S)


def release_member() -> RequestGenerator[None]:
    yield from SyncDirectory(ETCD_DIRECTORY)  # the last step may have been interrupted before this
    yield from RemovePath(HOLD_FILE)
    yield from control_unit("start", "etcd", "--no-block")  # the start ends only with a quorum


def record_decision(
    *, may_be_old: bool, generation: int = 0, cause: TakeoverCause | None = None
) -> RequestGenerator[None]:
    """Make each start force the member. ``may_be_old``: its data may lack confirmed writes.

    A recovery has a new ``generation``. It is chosen now, because the peer may be recovered later, before this ends.
    """
    text = FORCED_SETTINGS.format(client_url=format_url((yield from read_own_address()), FORCED_PORT))
    if may_be_old:
        text += MAY_BE_OLD
    if generation:
        text += f"{NEW_GENERATION}{generation}\n"
    cause = replace(cause or TakeoverCause(), at_s=(yield from ask(WallClock())))
    yield from write_durably(DECISION_FILE, f"{text}{CAUSE}{json.encode(cause).decode()}\n")


def may_be_old() -> RequestGenerator[bool]:
    """Whether the recorded decision is to continue with data that may lack confirmed writes."""
    return MAY_BE_OLD in (yield from ReadFile(DECISION_FILE))


def read_new_generation() -> RequestGenerator[int]:
    """Return the generation in the recorded decision; 0 for a takeover by a device, which continues the same store."""
    found = re.search(rf"{NEW_GENERATION}(\d+)", (yield from ReadFile(DECISION_FILE)))
    return int(found[1]) if found else 0


def read_cause() -> RequestGenerator[TakeoverCause]:
    """Return the cause of the recorded decision, which a crash must not erase from the history."""
    try:
        return json.decode((yield from ReadFile(DECISION_FILE)).partition(CAUSE)[2], type=TakeoverCause)
    except DecodeError:
        return TakeoverCause()


def force_member() -> RequestGenerator[None]:
    yield from SyncDirectory(ETCD_DIRECTORY)  # the last step may have been interrupted before this
    yield from _clear_outdated_mark()
    yield from RemovePath(HOLD_FILE)
    yield from control_unit("start", "etcd")


def remove_learners(address: str) -> RequestGenerator[None]:
    """Remove the learners of a forced member, because their logs may have entries that it has dropped."""
    # etcd 3.4 and 3.5.16 keep those of their last snapshot: findings/etcd-forced-member-keeps-a-learner.sh.
    members = yield from ListForcedEtcdMembers(address)
    for member in members:
        if member.is_learner:
            yield from RemoveEtcdMember([format_url(address, FORCED_PORT)], member.id)


def clear_decision() -> RequestGenerator[None]:
    yield from RemovePath(DECISION_FILE)
    yield from SyncDirectory(ETCD_DIRECTORY)
