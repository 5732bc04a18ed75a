"""Explain a counterexample in plain sentences: who did what, why, and what could follow.

Sentences are derived from the fields that a step changes, not from the id of its row, so they stay true for edited
tables.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from hacore.core.protocol import properties
from hacore.core.protocol.catalog import TABLES
from hacore.core.protocol.table import Fact, Row, Table
from model_check.language.ground import GroundModel
from model_check.language.model import Action, Field, Model
from model_check.language.state_encoding import Instance
from model_check.models.fields import PLANNED_TABLES, ClusterModel
from model_check.report.causes import Situation, as_clause, describe_fact
from model_check.report.changed_rows import mark_steps
from model_check.report.lanes import assign_lanes
from model_check.report.open_facts import describe_open_facts
from model_check.report.ordinary_start import START_STEPS, summarise_start
from model_check.report.outcome import Step, Violation
from model_check.variant import as_variant

ACTORS = {
    "lrm": "The LRM of node {n}",
    "crm": "CRM {m}",
    "worker": "A worker on node {n}",
    "part": "The supervisor of part {p}",
    "service": "The service's record",
    "node": "The node's record",
    "power": "The machine's power record",
    "gate": "The LRM",
    "copy": "The LRM",
    "replica": "Run {p} of the replica table",
    "takeover": "The takeover daemon of node {n}",
    "watchdog": "The watchdog multiplexer",
    "lease": "The interlock of node {n}",
    "lock": "For the lock of node {n}, an interlock",
    "owner": "The interlock's draft of the record",
    "hold": "For service {s}, the interlock of node {n}",
}
"""By table."""

EFFECTS = {
    "armed": {"True": "arms its watchdog", "False": "closes its watchdog"},
    "reset_at": {"0": "", "*": "sets the watchdog's deadline"},
    "lock": {
        "lrm": "takes the lock of node {0}",
        "fencing": "takes the lock of node {0} for fencing",
        "free": "frees the lock of node {0}",
    },
    "lock_expiry": {"0": "", "*": "restarts the lock's lifetime"},
    "mode": {"*": "publishes mode {new}"},
    "runs": {"True": "starts service {1} on node {0}", "False": "ends service {1} on node {0}"},
    "pending_write": {"True": "leaves a write of service {1} pending"},
    "cached_writes": {
        "unflushed": "leaves the writes of service {1} unflushed",
        "none": "flushes the writes of service {1}",
    },
    "job_pending": {"True": "chooses a job to {next_job} service {1}"},
    "worker": {"begin": "spawns a worker to {job} service {1}"},
    "manager_lock_owner": {"None": "releases the manager lock", "*": "takes the manager lock and becomes master"},
    "state": {"*": "changes service {0} from {old} to {new}"},
    "node_of": {"*": "assigns service {0} to node {new}"},
    "node_state": {"*": "changes node {0} from {old} to {new}"},
    "disarm": {"*": "changes the cluster from {old} to {new}"},
    "stale_write": {"True": "writes although it is no longer master"},
}
"""What a daemon does by changing a field, by its new value ("*": any other). Numbers stand for the field's indices."""

EVENTS = {
    "world.time_passes": "One tick of time passes",
    "world.watchdog_resets": "The watchdog resets node {n}, which ends everything on it",
    "world.node_crashes": "Node {n} crashes, which ends everything on it",
    "world.node_is_cut_off": "Node {n} is cut off from the store",
    "world.lrm_dies": "The LRM of node {n} is killed; its services keep running",
    "world.write_arrives": "The pending write of service {s} on node {n} reaches the storage",
    "world.cached_writes_arrive": "The cached writes of service {s} on node {n} reach the storage",
    "world.service_runs_elsewhere": "Service {s} is configured while it already runs on node {n}, without hacore",
    "world.search_finds_nothing": "Node {n} reports that service {s} does not run there",
    "world.service_is_moved_outside": "Service {s} is moved to node {n} without hacore, and runs there",
    "world.service_is_not_registered": "Service {s} is of a type that is registered with no node",
    "world.service_is_moved_by_hand": "An operator moves service {s} to node {n} by hand",
    "world.holder_is_published": "The LRM of node {n} reports that another node has service {s}",
    "world.spawn_fails": "The LRM of node {n} cannot spawn the worker for service {s}, and abandons its round",
    "world.late_close_arrives": "The multiplexer of node {n} carries out a close that has timed out",
    "world.lrm_starts": "The LRM of node {n} starts again",
    "world.crm_dies": "CRM {m} is killed, and starts again",
    "world.restart_requested": "A package update requests a restart of the LRM of node {n}",
}
"""Steps of the environment. The others are described by their names."""

PARAMETER_NOUNS = {"n": "node", "s": "service", "m": "CRM"}

CALL_FAULTS = {
    "(refused)": "The request is refused, or does not arrive.",
    "(unanswered)": "The request takes effect, but its answer is lost.",
    "(lost)": "The request is lost.",
    **dict.fromkeys(("(late)", "(delayed)"), "The request is delayed, and may still take effect."),
    "(timed out)": "The call times out, and may still take effect.",
    "(too late)": "The deadline has already passed.",
    "(half done)": "The attempt fails halfway.",
    "(fails)": "The attempt fails.",
    "(locked)": "A backup has just locked the service, so the attempt fails.",
    "(ends all)": "No member is left running.",
    "(slow)": "Some members have yet to start.",
    "(hides remains)": "The attempt fails, and leaves something that a probe misses.",
}
"""By the end of an action's name."""

CONSEQUENCES = {
    properties.SINGLE_OWNER.name: "The service runs twice. Both copies write to its data, which can corrupt it.",
    properties.FENCE_BEFORE_RECOVER.name: (
        "The service is in recovery while it still runs, or is being started, on its old node. Next, the master starts "
        "it on another node, so it runs twice: two databases on one disk."
    ),
    properties.NODE_GUARDED.name: (
        "No watchdog would reset this node. If it now hangs or is cut off, the master recovers its service on another "
        "node, so the service can run twice."
    ),
    properties.NO_LATE_WRITE.name: "The pending write can overwrite data that the service has synced on its next node.",
    properties.ONE_HOLDER.name: "Two services can have one address, or write to one disk, which corrupts its data.",
    properties.TRUE_POWER_OFF.name: "The machine has kept running, so the recovery of its services runs them twice.",
    properties.ONE_JOB_PER_SERVICE.name: "A start can overtake a stop, so a service that counts as stopped can run.",
    properties.NO_EARLY_START.name: "The service starts without what it needs, or fails repeatedly without a pause.",
    properties.ONE_MASTER.name: "Two masters can overwrite each other's decisions, and start a service on two nodes.",
    properties.ONE_PLACE.name: "No record shows this copy, so it is not stopped before the service starts elsewhere.",
    properties.FROZEN_UNTOUCHED.name: "A service can be started or stopped while its node is being updated.",
    properties.ERROR_UNTOUCHED.name: "A service can be started or stopped while an operator is repairing it.",
    properties.ACK_ONCE.name: "The master can act on the first outcome while the second execution changes the service.",
    properties.NO_NEEDLESS_RESET.name: "A healthy node is reset, which interrupts its services.",
    properties.NO_EARLY_RESET.name: "A healthy node is reset, which interrupts its services.",
    properties.RESET_IN_TIME.name: "The node can outlive its lock, so its services can run twice.",
    properties.STAYS_ARMED.name: "If the node now hangs, it is not reset, so its services can run twice.",
    properties.LAST_DEADLINE_COUNTS.name: "The node can be reset while it is healthy, or after its lock has expired.",
    properties.NO_OUTDATED_PROMOTION.name: "The service continues with old data, and confirmed writes are lost.",
    properties.NO_SPLIT_BRAIN.name: "Each replica has writes that the other lacks, so those of one must be discarded.",
    properties.ONE_STORE.name: "Each machine can have its own store and master, so each service can run twice.",
    properties.NO_LOST_WRITE.name: "The master can act on an old lock or record, and promote an outdated replica.",
    properties.FORCED_IN_PRIVATE.name: "The members can have different entries at the same place of their logs.",
    properties.TRUE_CONFIRMATION.name: "The master recovers services that may still run, so they can run twice.",
    properties.FENCING_KEEPS_QUORUM.name: (
        "The fencing resets a live node while another one is down. The store loses its quorum, so the last node is "
        "reset, too, and no service runs."
    ),
    properties.NO_NEEDLESS_FENCING.name: "A live node is reset, which interrupts all its services.",
    properties.NO_MUTUAL_POWER_OFF.name: "Both machines are off, so no service runs until an operator acts.",
    properties.NO_NEEDLESS_TAKEOVER.name: "The store stops, or a machine that could run services loses its power.",
    properties.OPERATOR_KEEPS_OFF.name: "The machine boots while an operator relies on it being off, or works on it.",
    properties.OLD_MACHINE_STAYS_OFF.name: "The machine can start services from its old documents, so they run twice.",
    properties.NO_RISKY_POWER_ON.name: "The boot can start a service that runs elsewhere, or disturb its failover.",
    properties.ONE_POWER_ON_PER_CUT.name: "A machine boots that an operator or a fault has switched off.",
    properties.NO_UNWANTED_POWER_ON.name: "The machine boots although the settings leave that to an operator.",
    properties.ONE_POWER_ON_PER_DAY.name: "A faulty machine returns and fails again and again.",
    properties.NO_START_ON_REMAINS.name: "The remains run next to the new instance, and both can write to its data.",
    properties.TRUE_OUTCOME.name: (
        "The master acts on a false answer. It can leave the service broken, fence its node without need, or start it "
        "elsewhere while something of it is left."
    ),
    properties.BROKEN_IS_STOPPED.name: "The service stays broken, because no worker stops or restarts it.",
    properties.LOCKS_ARE_RESPECTED.name: "A backup is ruined, or starts the service again after it has left the node.",
    properties.ONLY_ALLOWED_ACTIONS.name: "The service is interrupted, or runs at a time or place that it must not.",
    properties.ENDED_ONLY_IF_ALL_PARTS.name: "The master starts the service on another node, so that part runs twice.",
    properties.PARTS_KEEP_ORDER.name: "A part runs without one that it needs, such as a database without its disk.",
    properties.ONE_ACTION_PER_PART.name: "A stop can overtake a start, so a part that counts as ended can run.",
    properties.NO_EARLY_MOVE.name: "If the target then hangs or is cut off, no watchdog ends the service there.",
    properties.COPY_IS_STOPPED.name: "The service keeps running twice.",
    properties.ONLY_COPIES_STOPPED.name: "The only instance of the service is stopped.",
    properties.STOP_EXCLUDES_WORKERS.name: "The stop can end a service that a worker has just started.",
    properties.ROUNDS_END.name: (
        "The daemon repeats its work without a pause, and takes no new requests. An LRM that writes no heartbeat "
        "counts as lost, so no search for a second copy waits for its node."
    ),
    properties.ONLY_ON_REQUEST.name: "A healthy node can be reset, or lose its services.",
    properties.EXITS_ON_REQUEST.name: "An update or a shutdown hangs until the init system kills the daemon.",
    properties.NO_DEADLOCK.name: "No daemon can take another step, so no service is started or recovered any more.",
}
"""By property."""
LIVENESS_CONSEQUENCE = "The cluster can continue like this for ever, without the progress that the property requires."


def narrate(
    violation: Violation, ground: GroundModel, tables: Mapping[str, Table], old: Mapping[str, Table] | None = None
) -> Violation:
    """Add sentences, a legend and the consequence to a run from the initial state. ``old``: in a rolling upgrade."""
    instances = {instance.name: instance for instance in ground.instances}
    config = ground.model.config if isinstance(ground.model, ClusterModel) else None
    situation = Situation(ground.decode(ground.initial), config)
    steps, actions = [], []
    for step in (*violation.steps, *violation.cycle):
        instance = instances.get(step.name) or instances[step.name.rpartition(", ")[0]]  # without its version
        situation.advance(step, instance)
        actions.append((instance.action.name, instance.binding))
        version = old if old and step.name.endswith(", old") else tables
        steps.append(
            assign_lanes(_describe_step(step, instance, version, situation, ground.model), instance.binding, version)
        )
    steps = mark_steps(steps, tables, old)
    ordinary, start = summarise_start(steps[: len(violation.steps)], actions)
    steps[ordinary:] = (replace(step, is_ordinary=False) for step in steps[ordinary:])
    fields = {slot.field.name: slot.field for slot in ground.variable_slots}
    variant = as_variant(tables)
    own_sentences = {its.name: its.sentence for its in (*variant.invariants, *variant.replaces.values())}
    return replace(
        violation,
        sentence=own_sentences.get(violation.property, violation.sentence),
        steps=tuple(steps[: len(violation.steps)]),
        cycle=tuple(steps[len(violation.steps) :]),
        legend={_legend_key(fields[name]): fields[name].sentence for name in _changed_fields(steps)},
        consequence=CONSEQUENCES.get(violation.property, violation.consequence),
        start=start,
    )


def abridge(violation: Violation) -> Violation:
    """Fold the ordinary start. In the cluster's model, also leave out what the reader can do without."""
    cluster_fields = EFFECTS.keys() - {"runs"}  # the separate models have a field of that name, too
    steps, cycle = tuple(step for step in violation.steps if not step.is_ordinary), violation.cycle
    folded = len(violation.steps) - len(steps)
    if not cluster_fields.isdisjoint(map(_field_name, violation.legend)):
        steps = tuple(_shorten(step) for step in steps if not step.is_routine or step is steps[-1])
        cycle = tuple(map(_shorten, cycle))
    shown = _changed_fields((*steps, *cycle))
    legend = {key: sentence for key, sentence in violation.legend.items() if _field_name(key) in shown}
    return replace(violation, steps=steps, cycle=cycle, legend=legend, folded=violation.folded + folded)


def _shorten(step: Step) -> Step:
    """Leave out the fields that the step's sentence does not mention."""
    changes = {
        place: change
        for place, change in step.changes.items()
        if _field_name(place) in EFFECTS or f"sets {place} " in step.sentence
    }
    return replace(step, changes=changes or dict(list(step.changes.items())[:1]))


def _field_name(place: str) -> str:
    return place.partition("[")[0]


def _changed_fields(steps: Iterable[Step]) -> list[str]:
    return sorted({_field_name(place) for step in steps for place in step.changes})


def _legend_key(field: Field) -> str:
    return f"{field.name}[{','.join(domain.name.lower() for domain in field.domains)}]" if field.domains else field.name


def _describe_step(
    step: Step, instance: Instance, tables: Mapping[str, Table], situation: Situation, model: Model
) -> Step:
    """Return the step with its sentence. ``situation``: the one after the step."""
    action, binding = instance.action, instance.binding
    rows = {row.id: row for table in tables.values() for row in table.rows}
    if step.row not in rows:
        sentence = f"{_describe_event(action, binding, situation)}."
        return replace(step, sentence=sentence, is_ordinary=action.name in START_STEPS)
    row, effects = rows[step.row], list(_describe_effects(step, situation.values))
    fired = [row, *(rows[tag] for tag in sorted(action.tags) if tag in rows)]
    effects += _describe_variants_fields(step, tables)
    notes = [sentence for mark, sentence in CALL_FAULTS.items() if mark in action.name]
    _, planned = step.changes.get(f"plan[{binding.get('m')}]", ("", ""))
    if planned.startswith(PLANNED_TABLES):
        fired.append(rows[planned])
        effects.append(_describe_decision(rows[planned], binding, situation))
    notes += (sentence for fired_row in fired for sentence in _describe_edits(fired_row))
    notes += describe_open_facts(fired, tables, model)
    actor = ACTORS[row.id.partition(".")[0]].format_map(binding)
    sentence = f"{actor} {' and '.join(effects) or _describe_row(row, binding, situation)}."
    named = (word for word in action.name.split() if word in rows)
    ids = tuple(dict.fromkeys((*(fired_row.id for fired_row in fired), *named)))
    return replace(
        step,
        sentence=" ".join((sentence, *notes)),
        is_routine=not effects and not notes,
        is_ordinary=action.name in START_STEPS and not notes,
        fired=ids,
    )


def _describe_event(action: Action, binding: Mapping[str, int], situation: Situation) -> str:
    name = action.name
    if name == "world.node_is_cut_off" and situation.has_defects:
        return f"Node {binding['n']} gets a defect, but still reaches the store"
    if name in EVENTS:
        return EVENTS[name].format_map(binding)
    nouns = {param.args[0]: param.domain.name.lower() for param in action.params} | PARAMETER_NOUNS
    subjects = ", ".join(f"{nouns[key]} {number}" for key, number in binding.items())
    return name.rpartition(".")[2].replace("_", " ").capitalize() + (f" ({subjects})" if subjects else "")


def _describe_effects(step: Step, state: Mapping[str, str]) -> Iterator[str]:
    for place, (old, new) in step.changes.items():
        phrases, indices = EFFECTS.get(_field_name(place), {}), re.findall(r"\d+", place)
        if phrase := phrases.get(new, phrases.get("*")):
            job = state.get(f"worker_job[{','.join(indices)}]", "start")
            next_job = state.get(f"job_kind[{','.join(indices)}]", "start")
            yield phrase.format(*indices, old=old, new=new, job=job, next_job=next_job)


def _describe_variants_fields(step: Step, tables: Mapping[str, Table]) -> Iterator[str]:
    names = {field.name for meaning in as_variant(tables).meanings for field in meaning.fields}
    for place, (_, new) in step.changes.items():
        if _field_name(place) in names:
            yield f"sets {place} to {new}"


def _describe_row(row: Row, binding: Mapping[str, int], situation: Situation) -> str:
    if row.effect:
        return f"attempts to {as_clause(row.effect.sentence).partition(';')[0]}"
    verb = "stays in" if row.target == row.state else "enters"
    return f"{verb} state {row.target}{_describe_reason(row, binding, situation)}"


def _describe_decision(row: Row, binding: Mapping[str, int], situation: Situation) -> str:
    subject = next((f"{PARAMETER_NOUNS[key]} {binding[key]}" for key in "sn" if key in binding), "the cluster")
    return f"decides on state {row.target} for {subject}{_describe_reason(row, binding, situation)}"


def _describe_edits(row: Row) -> Iterator[str]:
    """Yield how the row differs from hacore's row with the same id."""
    own = TABLES[row.id.partition(".")[0]].by_id.get(row.id)
    if own is None:
        yield f"CHANGED: hacore has no row {row.id}."
        return
    if row.guard != own.guard:
        clause = describe_fact(own.guard) if isinstance(own.guard, Fact) else ""
        meaning = f" ({clause})" if clause else ""
        yield f"CHANGED: the guard of {row.id} is {row.guard} instead of {own.guard}{meaning}."
    if row.target != own.target:
        yield f"CHANGED: {row.id} leads to {row.target} instead of {own.target}."
    for verb, parts in (("does", (row.do, own.do)), ("has the store check", (row.given, own.given))):
        edited, original = (", ".join(map(str, names)) or "nothing" for names in parts)
        if edited != original:
            yield f"CHANGED: {row.id} {verb} {edited} instead of {original}."


def _describe_reason(row: Row, binding: Mapping[str, int], situation: Situation) -> str:
    cause = situation.find_cause(row, binding)
    return f", because {cause}" if cause else ""
