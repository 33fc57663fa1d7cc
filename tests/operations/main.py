"""Does what operators do, on real etcd in $ETCD_REFERENCE_DIR and on the programs of a folder.

Where etcd serves every acknowledged write from members that agree, those programs must do so too. A scenario that
etcd itself does not pass is not judged. Without --count, --named and --replay, all named scenarios run.
"""

import argparse
import asyncio
import os
import resource
import shutil
import signal
import sys
import tempfile
import textwrap
from collections import Counter
from pathlib import Path

import refusals
import scenario
import steps
from certificates import Certificates
from cluster import Side
from generate import generate
from scenario import Scenario
from trial import MAX_JOBS, Outcome, Trials, Verdict

REFERENCE_ATTEMPTS = 4


def make_parser() -> argparse.ArgumentParser:
    verbs = "\n".join(f"  {name:15}{verb.action.__doc__}" for name, verb in steps.VERBS.items())
    parser = argparse.ArgumentParser(
        prog="tests/operations/run",
        description=__doc__,
        epilog=f"{scenario.__doc__}Every scenario ends with a check. These are the steps:\n\n{verbs}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("programs", type=Path, help="a folder with etcd, etcdctl and etcdutl")
    parser.add_argument("--first", type=int, default=1, metavar="SEED", help="the first seed (default: 1)")
    parser.add_argument("--count", type=int, default=0, help="the number of seeds")
    parser.add_argument("--named", nargs="*", metavar="NAME", help="these scenarios of named.txt, or all")
    parser.add_argument("--replay", action="append", default=[], metavar="TEXT", help="a scenario as it was printed")
    parser.add_argument("--jobs", type=int, default=20, help="the limit of scenarios at a time (default: 20)")
    parser.add_argument("--shrink", action="store_true", help="shorten each scenario that fails")
    parser.add_argument("--judge-all", action="store_true", help="a seed that is not judged fails, as a named one does")
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="keep all logs there")
    parser.add_argument("--list", action="store_true", help="print the scenarios, and run none")
    return parser


def select(options: argparse.Namespace) -> list[Scenario]:
    selected = []
    if options.named is not None or not (options.count or options.replay):
        named = scenario.named()
        for name in options.named or named:
            if name not in named:
                raise ValueError(f"no scenario has the name {name}")
            selected.append(named[name])
    selected += [scenario.parse(f"replay-{number}", text) for number, text in enumerate(options.replay, 1)]
    selected += [generate(seed) for seed in range(options.first, options.first + options.count)]
    for each in selected:
        for step in each.steps():
            steps.validate(step)
    return selected


def describe(heading: str, verdict: Verdict, outcome: Outcome) -> None:
    print(f"{heading}: {verdict.scenario.name}, at {outcome.position}: {outcome.failure}")
    print(textwrap.indent(str(verdict.scenario), "    "))
    for name in outcome.refusals:
        print(f"  The command for the case '{name}' was run.")
    for line in outcome.logs:
        print(f"  {line}")


async def run_one(trials: Trials, selected: Scenario, options: argparse.Namespace) -> str:
    must_be_judged = options.judge_all or not selected.name.startswith("seed-")
    verdict = await trials.judge(selected, REFERENCE_ATTEMPTS if must_be_judged else 1)
    if verdict.reference.failure:
        if must_be_judged:
            describe("FAILED on real etcd", verdict, verdict.reference)
            return "failed"
        print(f"not judged: {selected.name}, at {verdict.reference.position}: {verdict.reference.failure}")
        return "not judged"
    if verdict.ours.failure:
        if options.shrink:
            print(f"shrinking: {selected.name}")
            verdict = await trials.shrink(verdict)
        describe("FAILED", verdict, verdict.ours)
        return "failed"
    times = f"{verdict.ours.seconds:.0f} s, etcd {verdict.reference.seconds:.0f} s"
    cases = "".join(f"; refused as listed: {name}" for name in verdict.ours.refusals)
    print(f"passed: {selected.name} ({times}){cases}")
    return "passed"


async def run_all(selected: list[Scenario], reference: Path, folder: Path, options: argparse.Namespace) -> list[str]:
    certificates = Certificates(folder / "certificates")
    logs = (options.keep or folder).resolve()
    logs.mkdir(parents=True, exist_ok=True)
    trials = Trials(
        reference=Side(reference.resolve(), certificates, is_reference=True),
        ours=Side(options.programs.resolve(), certificates, is_reference=False),
        folder=logs,
        jobs=options.jobs,
    )
    return await asyncio.gather(*(run_one(trials, each, options) for each in selected))


def main() -> int:
    parser = make_parser()
    options = parser.parse_args()
    try:
        selected = select(options)
    except ValueError as error:
        parser.error(str(error))
    if options.list:
        print("\n\n".join(f"[{each.name}]\n{each}" for each in selected))
        return 0
    if not 1 <= options.jobs <= MAX_JOBS:
        parser.error(f"--jobs must be between 1 and {MAX_JOBS}")
    if not os.environ.get("ETCD_REFERENCE_DIR"):
        parser.error("ETCD_REFERENCE_DIR is not set")
    reference = Path(os.environ["ETCD_REFERENCE_DIR"])
    for programs in (reference, options.programs):
        for program in ("etcd", "etcdctl", "etcdutl"):
            if not shutil.which(program, path=programs):
                parser.error(f"{programs} has no {program}")

    # This is the first process of its namespace, so the kernel ends all others with it.
    for interruption in (signal.SIGINT, signal.SIGTERM):
        signal.signal(interruption, lambda number, _frame: os._exit(128 + number))
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    with tempfile.TemporaryDirectory(prefix="operations-") as folder:
        results = Counter(asyncio.run(run_all(selected, reference, Path(folder), options)))
    if difference := refusals.difference_from_manual():
        print(f"FAILED: {difference}")
        results["failed"] += 1
    if results["not judged"]:
        print(f"LEFT OUT: {results['not judged']} scenarios that the Go etcd itself fails")
    print(f"{results['passed']} passed, {results['failed']} failed")
    return 0 if results["passed"] and not results["failed"] else 1


if __name__ == "__main__":
    sys.exit(main())
