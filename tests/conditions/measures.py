"""What a trial measures, and when ours is clearly worse than real etcd."""

import statistics
from dataclasses import dataclass, fields

FACTOR = 1.5
# What ours may have beyond that factor. A leadership transfer away from a bad disk is one election more.
MARGINS = {"pause": 1.5, "absence": 3, "recovery": 3, "elections": 1}
# For these measures, more is better.
SHORTFALLS = {"writes": 5, "healthy": 3}


@dataclass(frozen=True)
class Measures:
    # The longest time in which no member acknowledged a write.
    pause: float
    # The longest time in which one of the members acknowledged none.
    absence: float
    # The time from the end of the condition until every member had acknowledged a new write.
    recovery: float
    elections: float
    # The acknowledged writes during the condition, and the probes of /health that succeeded during it.
    writes: float
    healthy: float


def median(runs: list[Measures]) -> Measures:
    return Measures(*(statistics.median(getattr(run, each.name) for run in runs) for each in fields(Measures)))


def clearly_worse(ours: Measures, real: Measures) -> list[str]:
    higher = [name for name, margin in MARGINS.items() if getattr(ours, name) > FACTOR * getattr(real, name) + margin]
    lower = [name for name, margin in SHORTFALLS.items() if FACTOR * getattr(ours, name) + margin < getattr(real, name)]
    return higher + lower


def side_by_side(ours: Measures, real: Measures) -> str:
    names = [each.name for each in fields(Measures)]
    return ", ".join(f"{name} {round(getattr(ours, name), 1):g}/{round(getattr(real, name), 1):g}" for name in names)
