"""Makes a scenario from a seed: a first start, and then tasks that each leave a cluster that should serve."""

import random
from collections.abc import Callable

from scenario import Scenario, Settings

TASKS = 2
MAX_MEMBERS = 5


def names(members: list[str]) -> str:
    return " ".join(members)


class Generator:
    """Each task returns its lines, or none if it does not fit the cluster."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.settings = Settings(
            members=self.random.choice([1, 1, 2, 2, 3, 3, 3, 3, 4, 5]),
            election_seconds=self.random.choice([1, 1, 5]),
            tls=self.random.random() < 0.4,
        )
        self.members = [f"m{number + 1}" for number in range(self.settings.members)]
        self.machines = len(self.members)
        # While the flags still yield the cluster's IDs, an emptied member can bootstrap into it.
        self.is_as_founded = True
        self.has_changed_tls = False

    def either(self, *choices: str) -> str:
        return self.random.choice(choices)

    def halt(self) -> str:
        return self.either("stop", "kill")

    def shuffled(self) -> list[str]:
        return self.random.sample(self.members, len(self.members))

    def start_all(self, state: str = "") -> str:
        separator = self.either(", ", ", pause 0.3, ", ", pause 2, ")
        if separator == ", ":
            return f"start {names(self.shuffled())} {state}".strip()
        return separator.join(f"start {member} {state}".strip() for member in self.shuffled())

    def everywhere(self, steps: str) -> str:
        return self.either(steps.replace("_", names(self.members)), f"rolling {names(self.shuffled())}: {steps}")

    def somewhere(self, steps: str) -> str:
        some = self.shuffled()[: self.random.randint(1, len(self.members))]
        return self.either(steps.replace("_", names(some)), self.everywhere(steps))

    def beside_an_outage(self, line: str, member: str, size: int) -> str:
        """Sometimes another member is down meanwhile, if the cluster has that size."""
        if len(self.members) < size or self.random.random() < 0.5:
            return line
        other = next(other for other in self.shuffled() if other != member)
        return f"{self.halt()} {other}, check, {line}, start {other}, check"

    def first_start(self) -> str:
        plain = f"{self.start_all()}, check"
        if len(self.members) < 3 or self.random.random() < 0.5:
            return plain
        odd, *others = self.shuffled()
        majority = f"start {names(others)}, check {names(others)}"
        if self.settings.tls:
            faulty = f"certify {odd} wrong-san, start {odd}, watch {odd}, {majority}, kill {odd}, certify {odd} first"
        else:
            faulty = f"block {odd}, {majority}"
        early = names([odd, *others][: len(self.members) // 2])
        recreated = f"start {early}, watch {early}, pause 2, {self.halt()} {odd}, wipe {odd}, {plain}"
        return self.either(f"{majority}, start {odd}, check", f"{faulty}, start {odd}, check", recreated)

    def restart(self) -> list[str]:
        return [self.somewhere(f"{self.halt()} _, {self.either('', 'pause 2, ', 'move _, ')}start _, check")]

    def join(self, member: str) -> str:
        self.members.append(member)
        self.is_as_founded = False
        accident = self.either("", "", "pause 3, ", "interrupt _, ", "interrupt _, wipe _, ")
        voter = f"add _, {accident}start _, check"
        learner = f"add _ learner, {accident}start _, check, promote _, check"
        return self.either(voter, learner).replace("_", member)

    def grow(self) -> list[str]:
        if len(self.members) == MAX_MEMBERS or self.has_changed_tls:
            return []
        self.machines += 1
        return [self.join(f"m{self.machines}")]

    def leave(self, member: str) -> str:
        can_stop_first = len(self.members) > 2 and self.random.random() < 0.5
        self.members.remove(member)
        self.is_as_founded = False
        steps = f"{self.halt()} _, check, remove _, check" if can_stop_first else "remove _, check, stop _"
        return steps.replace("_", member)

    def shrink(self) -> list[str]:
        return [self.leave(self.shuffled()[0])] if len(self.members) > 1 else []

    def replace(self) -> list[str]:
        member = self.shuffled()[0]
        return [f"{self.leave(member)}, wipe {member}, {self.join(member)}"] if len(self.members) > 1 else []

    def change_urls(self) -> list[str]:
        self.is_as_founded = False
        change = self.either("change-address", "change-port", "change-scheme")
        self.has_changed_tls |= change == "change-scheme"
        restart = f"{self.halt()} _, start _"
        steps = self.either(
            f"{change} _, update _ there, check, {restart}, check", f"{change} _, {restart}, update _ there, check"
        )
        if len(self.members) > 2:
            steps = self.either(steps, steps, f"{change} _, {self.halt()} _, check, update _, start _, check")
        order = self.shuffled()
        rolling = f"rolling {names(order)}: {steps}"
        updates = ", ".join(f"update {member} there" for member in order)
        at_once = f"lead {order[-1]}, {change} _, {updates}, {restart}, check".replace("_", names(order))
        one = self.beside_an_outage(steps.replace("_", order[0]), order[0], 5)
        return [self.either(one, rolling, rolling, at_once)]

    def change_certificates(self) -> list[str]:
        if not self.settings.tls or self.has_changed_tls:
            return []
        restart = "stop _, start _, check"
        if self.random.random() < 0.4:
            return [self.somewhere(f"certify _ renewed, {restart}")]
        self.has_changed_tls = True
        if self.random.random() < 0.5:
            return [f"certify _ second, trust _ second-ca, {restart}".replace("_", names(self.members))]
        phases = ["trust _ both-cas", "certify _ second", "trust _ second-ca"]
        return [self.everywhere(f"{phase}, {restart}") for phase in phases]

    def reset(self) -> list[str]:
        *others, last = self.shuffled()
        self.is_as_founded = True
        if not others or self.random.random() < 0.3:
            everyone = names(self.members)
            return [f"{self.halt()} {everyone}, wipe {everyone}, go-on-from {last}, {self.start_all('new')}, check"]
        return [
            f"rolling {names(others)}: {self.halt()} _, wipe _, start _ new{self.either('', ', watch _')}",
            f"{self.halt()} {last}, wipe {last}, go-on-from {last}, start {last} new, check",
        ]

    def return_without_data(self, member: str, loss: str) -> str:
        """etcd takes such a member back only under a leader that has not seen its acknowledgements."""
        others = names([other for other in self.members if other != member])
        if len(self.members) > 2 and self.random.random() < 0.7:
            return f"lead {member}, kill {member}, check, {loss}, start {member} existing, check"
        outage = f"{self.halt()} {member}, pause 1, {self.halt()} {others}, {loss}"
        if self.is_as_founded and self.random.random() < 0.5:
            return f"{outage}, start {member} new, watch {member}, start {others}, check"
        return f"{outage}, start {others}, watch {others}, start {member} existing, check"

    def lose_data(self) -> list[str]:
        if len(self.members) == 1:
            return []
        member = self.shuffled()[0]
        emptied = self.return_without_data(member, "wipe _")
        older = "stop _, back-up _, start _, check, " + self.return_without_data(member, "put-back _")
        self.is_as_founded = False
        return [self.either(emptied, emptied, older).replace("_", member)]

    def restore(self) -> list[str]:
        source = self.shuffled()[0]
        self.is_as_founded = False
        change = self.either("", "", "change-address _, ", "change-port _, ")
        steps = (
            f"save {source}, check, {self.halt()} _, {change}restore _, go-on-from {source}, {self.start_all()}, check"
        )
        lines = [steps.replace("_", names(self.members))]
        if len(self.members) > 1 and self.random.random() < 0.3:
            lines.append(self.return_without_data(source, f"restore {source}"))
        return lines

    def restore_rolling(self) -> list[str]:
        *others, last = self.shuffled()
        if not others:
            return []
        self.is_as_founded = False
        return [
            f"save {last}, change-port {names(self.members)}",
            f"rolling {names(others)}: {self.halt()} _, restore _, start _",
            f"{self.halt()} {last}, restore {last}, go-on-from {last}, start {last}, check",
        ]

    def force(self) -> list[str]:
        survivor, *others = self.shuffled()
        outage = f"kill {names(others)}, " if others else ""
        steps = (
            f"{outage}stop _, {self.either('', 'move _, ')}force _, check{self.either('', ', stop _, start _, check')}"
        )
        lines = [steps.replace("_", survivor)]
        self.members = [survivor]
        self.is_as_founded = False
        if others and self.random.random() < 0.7:
            lines.append(f"wipe {others[0]}, {self.join(others[0])}")
        return lines

    def drill(self) -> list[str]:
        member = self.shuffled()[0]
        drill = self.either("drill _", "drill _ advertised")
        steps = "stop _, back-up _, " + self.either(f"{drill}, start _, check", f"start _, check, {drill}, check")
        return [self.beside_an_outage(steps.replace("_", member), member, 3)]

    def put_back_all(self) -> list[str]:
        put_back = self.either("put-back _", "put-back _", "put-back _ over")
        steps = f"stop _, back-up _, start _, check, {self.halt()} _, {put_back}, go-on-from {self.members[0]}"
        return [f"{steps}, {self.start_all()}, check".replace("_", names(self.members))]

    def task(self) -> list[str]:
        weights: dict[Callable[[], list[str]], int] = {
            self.restart: 2,
            self.grow: 4,
            self.shrink: 2,
            self.replace: 2,
            self.change_urls: 4,
            self.change_certificates: 3,
            self.reset: 2,
            self.lose_data: 2,
            self.restore: 2,
            self.restore_rolling: 1,
            self.force: 2,
            self.drill: 2,
            self.put_back_all: 1,
        }
        while True:
            [task] = self.random.choices(list(weights), list(weights.values()))
            if lines := task():
                return lines


def generate(seed: int) -> Scenario:
    generator = Generator(seed)
    lines = [generator.first_start()]
    for _ in range(TASKS):
        lines += generator.task()
    return Scenario(f"seed-{seed}", generator.settings, lines)
