"""The replicated volume of cluster.py, on hosts that also run the jobs of backups."""

from tests.registry.core.replicas.cluster import answer, replicated
from tests.registry.core.volume_backups.saving_fleet import SavingFleet


class Saving(SavingFleet):
    def __init__(self):
        super().__init__()
        machine = replicated()
        self.fsm, self.clock = machine.fsm, machine.clock
        self.set_up()

    def work(self):
        while assigned := self.assigned():
            if assigned[0].is_job:
                self.done(self.call(assigned[0]))
            else:
                answer(self, assigned[0])
