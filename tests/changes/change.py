"""What a row of the table declares.

Two rows that touch the same thing are never paired.
"""

from collections.abc import Callable
from dataclasses import dataclass

from machine import MEMBER, Machine

# What a change finds: a machine before etcd's first start, a single member with data, or one of three members.
NEW, USED, CLUSTER = "new", "used", "cluster"
ALONE = (NEW, USED)
ANYWHERE = (NEW, USED, CLUSTER)
Steps = Callable[[Machine], None]


@dataclass(frozen=True)
class Denial:
    # The path or the port, and the other words that the error must have.
    subject: str
    causes: tuple[str, ...]
    unit: str = MEMBER
    # The settings of the sandbox that the cure may change.
    gives_up: tuple[str, ...] = ()

    def is_told_by(self, line: str) -> bool:
        return all(word in line for word in (f"{self.unit} cannot ", self.subject, *self.causes))


@dataclass(frozen=True)
class Change:
    name: str
    steps: Steps
    # Two changes that touch the same thing contradict each other. One that touches "all" is in no pair.
    touches: frozenset[str]
    starts: tuple[str, ...] = ANYWHERE
    # Without one, the change must just work.
    denied: Denial | None = None
    precedes_package: bool = False

    def goes_with(self, other: Change) -> bool:
        return self is not other and not self.touches & other.touches and "all" not in self.touches | other.touches


# The changes of a pair are made in this order.
CHANGES: dict[str, Change] = {}


def change(touches: str, starts: tuple[str, ...] = ANYWHERE, **options: object) -> Callable[[Steps], Steps]:
    def register(steps: Steps) -> Steps:
        name = steps.__name__.replace("_", "-")
        CHANGES[name] = Change(name, steps, frozenset(touches.split()), starts, **options)
        return steps

    return register
