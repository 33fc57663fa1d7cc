"""A denial is told alike by the journal, `etcd config` and doctor, and its cure works as printed."""

import re
from collections.abc import Sequence

from change import Denial
from cluster import quoted_commands
from hosts import require
from machine import MEMBER, Machine


def cure_in(line: str) -> str:
    commands = quoted_commands(line)
    require(commands and f"run `{commands[0]}`" in line, f"this has no cure: {line}")
    return commands[0]


def advised_by_doctor(host: Machine) -> list[str]:
    """Without etcdctl's variables, which name what exists only after the restart."""
    findings = host.findings("denied", environment="--ignore-environment PATH=/usr/bin HOME=/root")
    return [finding["remedies"][0]["command"] for finding in findings]


def faults(host: Machine, file: str) -> list[str]:
    result = host.attempt(f"etcd config check {file} 2>&1")
    found = [line.split("fault: ", 1)[1] for line in result.stdout.splitlines() if "fault: " in line]
    require(result.returncode == bool(found), f"`etcd config check` exits with {result.returncode}: {result.stdout}")
    # Those of the helpers are checked when they start.
    return [line for line in found if not re.match(r"etcd-\w+\.service cannot ", line)]


def denials_at_start(host: Machine, unit: str) -> list[str]:
    """Restarts the unit, and gives the denials that its journal then has."""
    since = host.now()
    host.attempt(f"systemctl restart {unit}")
    errors = host.journal(unit, since, "--priority=err")
    lines = list(dict.fromkeys(line for line in errors if line.startswith(f"{unit} cannot ")))
    require(not lines or errors[0] == lines[0], f"the first error of {unit} is no denial: {errors}")
    return lines


def check_told(lines: list[str], expected: list[Denial], by: str, possible: Sequence[Denial] = ()) -> None:
    for denial in expected:
        require(any(map(denial.is_told_by, lines)), f"{by} does not tell {denial}, but: {lines}")
    for line in lines:
        require(
            any(denial.subject in line for denial in (*expected, *possible)), f"{by} tells of something else: {line}"
        )


def check_warned_by_set(host: Machine, expected: list[Denial], lines: list[str]) -> None:
    """One line tells of all denials, so a later one changes it."""
    printed = host.printed_by_set
    for denial in expected:
        if denial.subject in host.set_by_command:
            is_alike = len(expected) > 1 or all(line in printed for line in lines)
            require(denial.is_told_by(printed) and is_alike, f"`etcd config set` prints {printed!r}, not {lines}")


def cure(host: Machine, lines: list[str], advised: list[str], transcript: list[str]) -> None:
    for command in dict.fromkeys(map(cure_in, lines)):
        require(command in advised, f"the journal advises `{command}`, but doctor {advised}")
        transcript.append(f"{host.name}# {command}")
        host.run(command)


def restart_member(host: Machine, denials: list[Denial], transcript: list[str]) -> None:
    expected = [denial for denial in denials if denial.unit == MEMBER]
    foretold = faults(host, "$(ls /etc/etcd/etcd.conf)")
    check_told(foretold, expected, "`etcd config check`")
    if expected:
        require(faults(host, "") == foretold, "`etcd config check` tells something else without a file")
        advised = advised_by_doctor(host)
        lines = denials_at_start(host, MEMBER)
        check_told(lines, expected, "the journal")
        require(set(lines) <= set(foretold), f"`etcd config check` tells {foretold}, but the journal {lines}")
        check_warned_by_set(host, expected, lines)
        cure(host, lines, advised, transcript)
    host.run(f"systemctl restart {MEMBER}")


def restart_helpers(host: Machine, units: list[str], denials: list[Denial], transcript: list[str]) -> None:
    """A helper has a sandbox of its own, which may deny it a file that the member was denied too."""
    advised = advised_by_doctor(host)
    for unit in units:
        lines = denials_at_start(host, unit)
        expected = [denial for denial in denials if denial.unit == unit]
        shared = [denial for denial in denials if denial.unit == MEMBER]
        check_told(lines, expected, f"the journal of {unit}", shared)
        if lines:
            cure(host, lines, advised, transcript)
            host.run(f"systemctl restart {unit}")
