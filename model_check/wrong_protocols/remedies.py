"""The wrong protocols of hacore's remedies: a fencing, a takeover, a power-on, and the job of a worker."""

from __future__ import annotations

from hacore.core.protocol.notation import state_row
from hacore.core.protocol.tables import FENCED
from hacore.core.protocol.tables import node_table as node
from hacore.core.protocol.tables import power_table as power
from hacore.core.protocol.tables import service_table as service
from hacore.core.protocol.tables import takeover_table as takeover
from hacore.core.protocol.tables import worker_table as worker
from model_check.checks.table_models import FENCING_MODEL, POWER_MODEL, TURN_MODEL, WORKER_MODEL
from model_check.pve_rows.substitution import change_row, insert_before, remove_rows
from model_check.wrong_protocols.wrong_protocol import WrongProtocol, row_changes

FENCINGS = (
    *row_changes(
        FENCING_MODEL,
        "A live node is fenced, whether or not the store can spare it.",
        "FencingKeepsQuorum",
        change_row("service.relocate.fence", guard=service.STOP_FAILED),
        change_row("service.started.error", target="fence"),
        change_row("node.online.lost", target="fence"),
    ),
    *row_changes(
        FENCING_MODEL,
        "A live node is fenced although no stop has failed there.",
        "NoNeedlessFencing",
        change_row("service.started.fence", guard=service.UNDETERMINED & service.FENCE_IF_STUCK),
        change_row("service.recovery.start", target="fence"),
        change_row("node.unknown.free_record", guard=~FENCED),
    ),
)

TAKEOVERS = (
    *row_changes(
        TURN_MODEL,
        "A machine of a pair switches its peer off outside its turn.",
        "NoMutualPowerOff",
        change_row("takeover.suspecting.hold", guard=takeover.DEVICE_ANSWERS & ~takeover.DEVICE_REPORTS_OFF),
        remove_rows("takeover.suspecting.pause"),
        change_row("takeover.switched.failed", target="held", ends_round=False),
    ),
    *row_changes(
        TURN_MODEL,
        "A machine of a pair switches its peer off without need.",
        "NoNeedlessTakeover",
        remove_rows("takeover.held.returned"),
        change_row("takeover.watching.suspect", guard=takeover.MEMBER_WORKS & takeover.TAKEOVER_ARMED),
        change_row("takeover.watching.suspect", guard=takeover.PEER_FAILED & takeover.MEMBER_WORKS),
        change_row("takeover.watching.suspect", guard=takeover.PEER_FAILED & takeover.TAKEOVER_ARMED),
    ),
)

POWER_ONS = (
    *row_changes(
        POWER_MODEL,
        "The master misses or forgets an operator's command.",
        "OperatorKeepsOff",
        remove_rows("power.on.command"),
        remove_rows("power.off.commanded"),
        remove_rows("power.switched_on.command"),
    ),
    WrongProtocol(
        "power.second_thoughts",
        "A machine that was left off is considered again after its next power cut.",
        "OperatorKeepsOff",
        POWER_MODEL,
        insert_before("power.kept_off.stay", state_row("power.kept_off.cut", power.NEW_CUT, "off")),
    ),
    *row_changes(
        POWER_MODEL,
        "A machine is switched on that no longer belongs to the cluster.",
        "OldMachineStaysOff",
        remove_rows("power.off.removed"),
        remove_rows("power.off.left_behind"),
    ),
    *row_changes(
        POWER_MODEL,
        "A machine is switched on although its boot may start a service.",
        "NoRiskyPowerOn",
        remove_rows("power.off.starter"),
        remove_rows("power.off.halted"),
        change_row("power.off.switch_on", guard=~node.ONLINE),
    ),
    *row_changes(
        POWER_MODEL,
        "A power cut counts after its power-on, or after the machine's return.",
        "OnePowerOnPerCut",
        remove_rows("power.off.back"),
        change_row("power.off.switch_on", do=(power.RECORD_POWER_ON,)),
    ),
    *row_changes(
        POWER_MODEL, "The master ignores the setting power_on.", "NoUnwantedPowerOn", remove_rows("power.off.unwanted")
    ),
    *row_changes(
        POWER_MODEL, "Each power cut is followed by a power-on.", "OnePowerOnPerDay", remove_rows("power.off.repeated")
    ),
)

CLEANUPS = (
    *row_changes(
        WORKER_MODEL,
        "A service is started or moved although a failure may have left something of it.",
        "NoStartOnRemains",
        remove_rows("worker.begin.clean_up_to_move"),
        change_row("worker.starting.undo", target="starting", do=(worker.START_SERVICE,)),
    ),
    *row_changes(
        WORKER_MODEL,
        "A worker trusts a probe after a failure.",
        "TrueOutcome",
        remove_rows("worker.begin.clean_up"),
        remove_rows("worker.starting.undo"),
        remove_rows("worker.undoing.stuck"),
        change_row("worker.moving.done", guard=~worker.RUNNING),
    ),
    *row_changes(
        WORKER_MODEL,
        "A worker leaves a broken service as it is.",
        "BrokenIsStopped",
        change_row("worker.begin.clean_up", do=()),
        change_row("worker.repairing.held", guard=worker.START_WITHHELD),
    ),
)

JOBS = (
    *row_changes(
        WORKER_MODEL,
        "A worker disregards an operation outside hacore, such as a backup.",
        "LocksAreRespected",
        remove_rows("worker.begin.abort"),
        remove_rows("worker.stopping.busy"),
        change_row("worker.begin.unlock", do=()),
        change_row("worker.begin.unlock", guard=worker.MUST_WAIT & ~worker.OPERATION_RUNS),
    ),
    *row_changes(
        WORKER_MODEL,
        "A worker starts, stops or moves a service that it must leave alone.",
        "OnlyAllowedActions",
        remove_rows("worker.begin.guard"),
        remove_rows("worker.begin.wrong_node"),
        remove_rows("worker.begin.hold_start"),
        remove_rows("worker.begin.no_target"),
    ),
    *row_changes(WORKER_MODEL, "A service moves without its data.", "TrueOutcome", remove_rows("worker.stopping.send")),
)

REMEDIES = (*FENCINGS, *TAKEOVERS, *POWER_ONS, *CLEANUPS, *JOBS)
