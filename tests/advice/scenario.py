"""What a scenario declares. tests/it/ctl/doctor/advice.rs requires one for each kind of advice."""

from collections.abc import Callable
from dataclasses import dataclass

from cluster import HostCluster
from hosts import require
from setups import Setup

Steps = Callable[[HostCluster], None]


@dataclass
class Scenario:
    run: Steps
    kinds: tuple[str, ...]
    where: Callable[[type[Setup]], bool] = lambda _: True
    takes_go_etcd: bool = False
    # It gets new hosts whose members have never run.
    starts_members: bool = False
    # It leaves a cluster that differs from its setup.
    is_final: bool = False

    def applies(self, setup: type[Setup]) -> bool:
        return self.where(setup) and (self.takes_go_etcd or not setup.is_go_etcd)

    def check(self, cluster: HostCluster) -> None:
        cluster.kinds.clear()
        cluster.doctor_flags = ""
        self.run(cluster)
        cluster.wait_until_whole()
        missing = set(self.kinds) - cluster.kinds
        require(not missing, f"the scenario has not met the advice {missing}")


SCENARIOS: dict[str, Scenario] = {}


def scenario(*kinds: str, **options: object) -> Callable[[Steps], Steps]:
    def register(run: Steps) -> Steps:
        SCENARIOS[run.__name__.replace("_", "-")] = Scenario(run, kinds, **options)
        return run

    return register
