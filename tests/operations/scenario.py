"""The text of a scenario.

Lines are separated by newlines or semicolons, and the steps of a line by commas. The first line has the settings:

    members 3, election 5, tls
    start m1 m2 m3, check
    rolling m1 m2 m3: stop _, change-port _, update _, start _, check

A step acts on all its members at once. A rolling line is repeated for each member, for which `_` stands.
"""

import re
from dataclasses import dataclass
from pathlib import Path

MEMBER = re.compile(r"m[1-9]")
SETTINGS = re.compile(r"members ([1-5])(?:, election ([15]))?(, tls)?")


@dataclass(frozen=True)
class Settings:
    members: int
    election_seconds: int
    tls: bool

    def __str__(self) -> str:
        return f"members {self.members}, election {self.election_seconds}" + (", tls" if self.tls else "")


@dataclass(frozen=True)
class Step:
    verb: str
    members: list[str]
    option: str

    def __str__(self) -> str:
        return " ".join([self.verb, *self.members, self.option]).strip()


@dataclass(frozen=True)
class Scenario:
    name: str
    settings: Settings
    lines: list[str]

    def steps(self) -> list[Step]:
        return [step for line in self.lines for step in parse_line(line)]

    def __str__(self) -> str:
        return "\n".join([str(self.settings), *self.lines])


def parse_step(text: str) -> Step:
    if not text.strip():
        raise ValueError("a step is empty")
    verb, *words = text.split()
    members = [word for word in words if MEMBER.fullmatch(word)]
    return Step(verb, members, " ".join(word for word in words if word not in members))


def parse_line(line: str) -> list[Step]:
    if line.startswith("rolling "):
        head, _, body = line.partition(":")
        line = ",".join(body.replace("_", member) for member in head.split()[1:])
    return [parse_step(text) for text in line.split(",")]


def parse(name: str, text: str) -> Scenario:
    text = re.sub(r"#.*", "", text)
    lines = [line.strip() for line in re.split(r"[;\n]", text) if line.strip()]
    match = SETTINGS.fullmatch(lines[0]) if lines else None
    if not match:
        raise ValueError("a scenario begins with settings such as `members 3, election 5, tls`")
    return Scenario(name, Settings(int(match[1]), int(match[2] or 1), bool(match[3])), lines[1:])


def named() -> dict[str, Scenario]:
    text = Path(__file__).with_name("named.txt").read_text()
    sections = re.findall(r"^\[(.+)\]\n([^\[]*)", text, re.MULTILINE)
    return {name: parse(name, body) for name, body in sections}
