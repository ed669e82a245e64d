"""Words what the pause after a restore holds up (core/restores/pause.py)."""

from volstore.registry.core.kept.keeping import has_node_agent
from volstore.registry.core.restores import pause
from volstore.registry.core.restores.at_stake import held_operations
from volstore.registry.core.schedules.rows import OFF
from volstore.registry.core.state import State
from volstore.registry.health.alone import is_alone
from volstore.registry.health.wording import resume_command, with_resume_flag


def problem(state: State) -> str:
    """Return the text for the health report. It is "" if there is no pause, or nothing that the pause could hold up."""
    why = pause.reason(state)
    is_scheduled = any(row.schedule != OFF for row in state.schedules) or state.volume_backups.plans.next_due()
    if not why or not (state.kept.next_due() or held_operations(state) or is_scheduled):
        return ""
    if is_alone(state):
        return f"{why}, so the bin doesn't expire: {resume_command(state)} says what would go, and ends the pause"
    return (
        f"{why}, so no snapshot is pruned, nor any backup, the bin doesn't expire and no clean-up runs: volstore "
        "operator failover status lists what would be destroyed, and volstore operator failover resume "
        "--after-restore ends the pause"
    )


def refused_claims(state: State) -> str:
    """Return why claims are refused during the pause, or "" if they aren't, or if only node agents can ask for any."""
    if not (why := pause.why_no_claims(state)):
        return ""
    has_other_callers = (
        not state.attachments.used
        or any(state.attachments.host(node.id) is None for node in state.nodes())
        or any(not has_node_agent(state, plugin.id) for plugin in state.plugins())
    )
    return with_resume_flag(state, why) if has_other_callers else ""
