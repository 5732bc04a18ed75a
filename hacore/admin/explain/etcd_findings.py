"""The findings of etcd's members and of their certificates."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from hacore.admin.explain.cluster_view import ClusterView
from hacore.core.documents.names import join_names
from hacore.core.documents.node_list import PAIR_SIZE, node_names_of
from hacore.core.documents.shape import etcd_urls_of, find_host
from hacore.core.evidence.etcd_verdicts import (
    EtcdMemberVerdict,
    has_leader,
    has_other_time,
    is_majority_absent,
    judge_etcd_member,
)
from hacore.core.evidence.observations import EtcdContact, EtcdHealth, EtcdMemberHealth
from hacore.core.findings.codes import Finding, Findings, WarningCode
from hacore.core.findings.phrases import IF_OWN_ETCD, format_age
from hacore.core.findings.traits import Source

FAULT_TOLERANT_ETCD_MEMBERS = 3
"""The fewest members of etcd that keep their quorum without one of them."""
EXPIRY_WARNING_DAYS = 60
RENEWAL_ADVICE = (
    "renew it, on a machine with the certificate authority: hacore cluster certificates --rotate certificates"
)
CLOCK_OR_RENEWAL_ADVICE = (
    f"check this machine's clock with `timedatectl`; if the certificate is at fault, {RENEWAL_ADVICE}"
)
MAKE_ROOM_ADVICE = "make room: run `hacore cluster repair`"
SLOW_STORE_ADVICE = "check whether the disks of etcd are overloaded, and then the network: see `journalctl -u etcd`"
SLOW_CONTACTS = frozenset({EtcdContact.STALLED, EtcdContact.NO_LEADER})
_CLOCK_ADVICE = "run `timedatectl` on both machines, and correct the wrong clock"
_MEMBER_TEXTS = {
    EtcdMemberVerdict.UNREACHABLE: (
        WarningCode.ETCD_MEMBER_DOWN,
        "no TCP connection opens, so its machine is off or cut off",
        "check its power and the network",
    ),
    EtcdMemberVerdict.NOT_RUNNING: (
        WarningCode.ETCD_MEMBER_DOWN,
        "etcd does not run there, or a firewall rejects the connection",
        "see `systemctl status etcd` there",
    ),
    EtcdMemberVerdict.NOT_SERVING: (
        WarningCode.ETCD_MEMBER_DOWN,
        "it accepts connections but does not answer, as when etcd hangs or has had no quorum since its start",
        "run `hacore doctor` and `journalctl -u etcd` there",
    ),
    EtcdMemberVerdict.NO_LEADER: (
        WarningCode.ETCD_MEMBER_DOWN,
        "it runs, but is not part of a majority",
        "if the other members run, check the network between the members",
    ),
    EtcdMemberVerdict.LARGE_PACKETS_LOST: (
        WarningCode.ETCD_PACKETS_LOST,
        "it runs and answers in small packets, but large packets are lost",
        "compare the MTU of both machines (`ip link`) with that of the network between them",
    ),
    EtcdMemberVerdict.CLOCKS_DIFFER: (
        WarningCode.ETCD_CLOCK_DIFFERS,
        "it runs, but the date of a certificate is rejected, and {clocks}",
        _CLOCK_ADVICE,
    ),
    EtcdMemberVerdict.OUT_OF_DATE_HERE: (
        WarningCode.ETCD_CERTIFICATE_REJECTED,
        "it runs, but its certificate is not valid by this machine's clock",
        CLOCK_OR_RENEWAL_ADVICE,
    ),
    EtcdMemberVerdict.OUT_OF_DATE_THERE: (
        WarningCode.ETCD_CERTIFICATE_REJECTED,
        "it runs, but this machine's certificate is valid neither there nor here",
        CLOCK_OR_RENEWAL_ADVICE,
    ),
    EtcdMemberVerdict.CERTIFICATE_REJECTED: (
        WarningCode.ETCD_CERTIFICATE_REJECTED,
        "it runs, but a certificate is rejected",
        "check the clocks and the certificates: run `timedatectl` and `hacore doctor` on both machines",
    ),
    EtcdMemberVerdict.UNKNOWN: (
        WarningCode.ETCD_MEMBER_DOWN,
        "the cause is unknown",
        "run `hacore doctor` and `journalctl -u etcd` there",
    ),
}
"""The code, the meaning and the remedy of each verdict."""
INVITE_WITNESS = "hacore node invite NAME ADDRESS --witness | ssh root@ADDRESS hacore node join --invitation -"
_REPLACEMENTS = {
    EtcdMemberVerdict.UNREACHABLE: (
        "that machine is lost for good, run `hacore node join root@ANY-NODE --replace` on a new one"
    ),
    EtcdMemberVerdict.NOT_RUNNING: "the member's data is damaged, run `hacore node join --replace` there",
}
"""Further remedies, each after its finding. They need a quorum."""
_WITNESS_REPLACEMENT = f"that machine or its data is lost for good, run `{INVITE_WITNESS} --replace` on a node"


def check_etcd(view: ClusterView, health: EtcdHealth) -> Findings:
    """Yield all findings of etcd. A member that is down belongs to the problem of its machine."""
    witnesses = etcd_urls_of(view.snapshot).keys() - node_names_of(view.snapshot)
    running = [node for node in view.nodes if node == view.own_node or view.is_online(node)]
    on_running = [name for node in running for name in view.list_voters_on(node)]
    for finding in list_etcd_findings(health, witnesses, on_running, is_pair=view.is_pair):
        if finding.code is WarningCode.ETCD_MEMBER_DOWN:
            yield replace(finding, caused_by=Source.MACHINE.identify(view.find_machine_of(finding.subject)))
        else:
            yield finding
    yield from _check_votes(view, health)
    yield from _check_expiry(health, view.time_of_day_s)


def list_etcd_findings(
    health: EtcdHealth, witnesses: Collection[str] = (), on_running: Collection[str] = (), *, is_pair: bool
) -> Findings:
    """Yield the findings of etcd's members. They need no documents, so they also explain an outage of the store.

    ``on_running`` are the members whose machines have shown a sign of life, or that are on this machine.
    """
    if health.has_space_alarm:
        yield WarningCode.QUOTA_EXCEEDED(
            "",
            "etcd is full and rejects writes (alarm NOSPACE)",
            MAKE_ROOM_ADVICE,
            outlook="no service is moved or recovered",
        )
    for member in health.members:
        if member.problem:
            is_witness = member.name in witnesses
            yield _describe_failing_member(health, member, is_witness=is_witness, is_on=member.name in on_running)
        if has_other_time(member) and judge_etcd_member(health, member) is not EtcdMemberVerdict.CLOCKS_DIFFER:
            yield WarningCode.ETCD_CLOCK_DIFFERS(
                member.name, f"etcd's member {member.name} answers, but {_compare_clocks(member)}", _CLOCK_ADVICE
            )
    if is_majority_absent(health):
        yield _describe_absent_majority(is_pair=is_pair)


def check_store(view: ClusterView) -> Findings:
    """Yield a warning if the store fails for several machines that run. The cause is then none of these machines."""
    affected = {node for node, extenders in view.extenders.items() if extenders}
    members = view.etcd.members if view.etcd else ()
    for member in members:
        machine = view.find_machine_of(member.name)
        if member.contact in SLOW_CONTACTS and view.is_online(machine):
            affected.add(machine)
    if len(affected) > 1:
        yield WarningCode.STORE_IMPAIRED(
            "",
            "the store answers only at times",
            SLOW_STORE_ADVICE,
            cause=f"it fails or is too slow on {join_names(sorted(affected))}",
            outlook="services keep running while the nodes reach each other, so do not stop any node",
        )


def _check_votes(view: ClusterView, health: EtcdHealth) -> Findings:
    """Yield a warning if etcd cannot spare a member, and one for each machine that should have a vote and has none."""
    names = [member.name for member in health.members]
    nodes = node_names_of(view.snapshot)
    if not (names and health.is_listed_by_etcd):
        return
    join = f"hacore node join root@{names[0]}"
    machines = sorted(etcd_urls_of(view.snapshot))
    voteless = [_describe_missing_vote(view, name, join) for name in machines if not view.list_voters_on(name)]
    voteless += _check_learners(view, health)
    # A store on a single machine of its own is its operator's choice.
    is_chosen = len(names) == health.endpoint_count == 1 and not any(map(view.list_voters_on, nodes))
    if len(nodes) > 1 and len(names) < (PAIR_SIZE if view.is_pair else FAULT_TOLERANT_ETCD_MEMBERS) and not is_chosen:
        remedy = (
            f"add members: {IF_OWN_ETCD}, run `hacore node join root@{names[0]}` on another machine, "
            "or invite a witness"
        )
        if view.is_pair:
            remedy = f"start the other machine; a new one needs `hacore node join root@{names[0]}`"
        remedy += "; add --replace if the machine replaces a member"
        yield WarningCode.ETCD_TOO_FEW_MEMBERS(
            "",
            f"only {' and '.join(names)} can vote in etcd, so the store is lost with {' or '.join(names)}",
            remedy,
            caused_by=voteless[0].id if voteless else "",
        )
    yield from voteless


def _check_learners(view: ClusterView, health: EtcdHealth) -> Findings:
    """Yield a warning for each member that a join or an invitation has added, and that only etcd's list has."""
    entered = {*map(find_host, etcd_urls_of(view.snapshot).values())}
    for url, name in health.learners.items():
        address = find_host(url)
        if address not in entered:
            machine = name or address
            yield WarningCode.NODE_WITHOUT_VOTE(
                machine,
                f"the join of {machine} has not finished, so it has no vote in etcd",
                f"repeat its `hacore node invite` or `join`, or undo that with `hacore node remove {machine}`",
                cause="its etcd member has started" if name else "its etcd member has never started",
            )


def _describe_missing_vote(view: ClusterView, name: str, join: str) -> Finding:
    effect = "it does not count for the store's quorum"
    if name not in node_names_of(view.snapshot):
        remedy = f"run `{INVITE_WITNESS}` on a node, with --replace if it was a member"
    elif view.is_pair:
        effect = "it cannot take over"
        remedy = "if it has joined before, it rejoins by itself: see `systemctl status hacore-takeover` there"
    else:
        remedy = f"run `{join}` there, with --replace if it was a member"
    return WarningCode.NODE_WITHOUT_VOTE(name, f"{name} has no vote in etcd, so {effect}", remedy)


def _describe_failing_member(health: EtcdHealth, member: EtcdMemberHealth, *, is_witness: bool, is_on: bool) -> Finding:
    verdict = judge_etcd_member(health, member)
    code, meaning, remedy = _MEMBER_TEXTS[verdict]
    is_path_broken = is_on and verdict is EtcdMemberVerdict.UNREACHABLE
    if is_path_broken:
        meaning = "no TCP connection opens to its address"
        remedy = "check the network of that address, and the firewall"
    meaning = meaning.format(clocks=_compare_clocks(member))
    working = [other.name for other in health.members if not other.problem]
    needs_all = health.has_quorum_without(()) and not health.has_quorum_without(working[:1])
    if needs_all and health.is_listed_by_etcd and code is WarningCode.ETCD_MEMBER_DOWN:
        remedy = f"if it is down, the quorum needs all of {', '.join(working)}, so stop none of them; {remedy}"
    if verdict in _REPLACEMENTS and has_leader(health) and not is_path_broken:
        replacement = _WITNESS_REPLACEMENT if is_witness else _REPLACEMENTS[verdict]
        remedy += f"; {IF_OWN_ETCD} and {replacement}"
    return code(
        member.name,
        f"etcd's member {member.name} fails its check from this machine",
        remedy,
        cause=f"{meaning} ({member.problem})",
        about=verdict.name.lower(),
    )


def _compare_clocks(member: EtcdMemberHealth) -> str:
    if member.clock_offset_s is None:
        return "its clock differs from this machine's"
    direction = "ahead of" if member.clock_offset_s > 0 else "behind"
    return f"its clock is {format_age(abs(member.clock_offset_s))} {direction} this machine's"


def _describe_absent_majority(*, is_pair: bool) -> Finding:
    restore = (
        "if no member has usable data, run `hacore cluster restore FILE`; see docs/disasters.md#most-machines-are-lost"
    )
    if is_pair:
        remedy = (
            "a machine of a pair takes over by itself, and `systemctl status hacore-takeover` shows why it waits; "
            "if the fence device is dead or the survivor has booted alone, switch the other machine off, "
            f"and only then run `hacore cluster recover` on the survivor; {restore}"
        )
    else:
        remedy = (
            f"start them, or fix the network; {IF_OWN_ETCD} and the majority is lost for good, switch the other "
            f"machines off, and only then run `hacore cluster recover` on a surviving machine with a member; {restore}"
        )
    return WarningCode.ETCD_NO_MAJORITY(
        "", "this machine reaches no majority of the etcd members in hacore.toml", remedy
    )


def _check_expiry(health: EtcdHealth, time_of_day_s: float) -> Findings:
    for subject, expiry_s in health.expiry_s.items():
        left_days = (expiry_s - time_of_day_s) / 86400
        if left_days < EXPIRY_WARNING_DAYS:
            name = subject if "/" in subject else f"of etcd's member {subject}"
            yield WarningCode.CERTIFICATE_EXPIRING(
                subject, f"the certificate {name} expires in {left_days:.0f} days", RENEWAL_ADVICE
            )
