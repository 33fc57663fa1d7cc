"""A case names a condition, the machines that have it, and its duration in seconds. Options follow:

    syncs 1.2 at all for 24, kill leader, tls

The machines are `leader`, `follower`, `other` and `all`. They keep these names if the leader changes.

  kill MACHINE     SIGKILL; the member starts again when the condition ends
  crash MACHINE    SIGKILL, and a start at once
  restart MACHINE  SIGTERM, and a start after the exit
  bootstrap        the members start for the first time during the condition
  tls              mutual TLS on both ports
  heavy            further clients overwrite large values, compact and read
"""

import random
import re
from dataclasses import dataclass
from pathlib import Path

from conditions import CONDITIONS

MACHINE = "(leader|follower|other|all)"
HEAD = re.compile(rf"([a-z0-9-]+)(?: ([0-9.]+))? at {MACHINE} for ([0-9]+)")
EVENT = re.compile(rf"(kill|crash|restart) {MACHINE}")
FLAGS = ("bootstrap", "tls", "heavy")
SHORT, LONG = 6, 24
# A first start takes five times as many syncs as etcd's, which docs/reference/differences.md lists.
SLOWING_CREATION = ("syncs", "starved")


@dataclass(frozen=True)
class Case:
    text: str
    condition: str
    amount: float
    affected: str
    seconds: int
    event: str
    victim: str
    flags: frozenset[str]


def parse(text: str) -> Case:
    head, *options = (part.strip() for part in text.split(","))
    match = HEAD.fullmatch(head)
    if not match or match[1] not in CONDITIONS:
        raise ValueError(f"`{head}` is not of the form `syncs 1.2 at all for 24`")
    if bool(match[2]) != bool(CONDITIONS[match[1]].amounts):
        raise ValueError(f"the condition {match[1]} takes {'no' if match[2] else 'an'} amount")
    events = [option for option in options if option not in FLAGS]
    if len(events) > 1 or not all(map(EVENT.fullmatch, events)):
        raise ValueError(f"`{', '.join(events)}` is not one event such as `kill leader`")
    event, victim = events[0].split() if events else ("", "")
    flags = frozenset(options).intersection(FLAGS)
    return Case(text, match[1], float(match[2] or 0), match[3], int(match[4]), event, victim, flags)


def generate(seed: int) -> Case:
    """Consecutive seeds take the conditions in turn, so that a run leaves none out."""
    chance = random.Random(seed)
    names = [name for name, condition in CONDITIONS.items() for _ in range(condition.weight)]
    name = names[seed % len(names)]
    amounts = CONDITIONS[name].amounts
    amount = f" {chance.choice(amounts)}" if amounts else ""
    affected = chance.choice(["follower", "leader", "all", "all"])
    parts = [f"{name}{amount} at {affected} for {chance.choice([SHORT, LONG, LONG])}"]
    events = ["", "", "kill leader", "kill follower", "kill other", "crash leader", "crash all"]
    events += ["restart leader", "restart follower"]
    if name not in SLOWING_CREATION:
        events.append("bootstrap")
    # On a full volume, etcd writes until it exits. Ours stops after an allowance, as that page lists too.
    is_heavy = chance.random() < 0.1 and name != "free"
    parts += [chance.choice(events), chance.choice(["", "tls"]), "heavy" if is_heavy else ""]
    return parse(", ".join(filter(None, parts)))


def named(section: str) -> list[Case]:
    text = re.sub(r"#.*", "", Path(__file__).with_name("named.txt").read_text())
    sections = dict(re.findall(r"^\[(.+)\]\n([^\[]*)", text, re.MULTILINE))
    if section not in sections:
        raise ValueError(f"named.txt has no section {section}")
    return [parse(line) for line in sections[section].splitlines() if line.strip()]
