"""Runs three members on slow and broken machines: real etcd in $ETCD_REFERENCE_DIR, and the programs of a folder.

Those programs must keep every acknowledged write, and recover without a command. No measure of theirs may be clearly
worse than real etcd's. Timers are random, so a case that looks worse is repeated, and the medians decide.
Measures are printed as ours/real, with times in seconds.
"""

import argparse
import asyncio
import json
import os
import sys
import tempfile
from collections import Counter
from pathlib import Path
from subprocess import PIPE

import case
from admission import Admission
from case import Case
from certificates import Certificates
from conditions import CONDITIONS
from measures import Measures, clearly_worse, median, side_by_side
from network import ADDRESSES, DOMAIN
from processes import Failure

# A case is judged after each of these numbers of runs. It passes the first time that ours is not clearly worse.
RUNS = (1, 3, 5)
TRIAL = Path(__file__).with_name("trial.py")


def make_parser() -> argparse.ArgumentParser:
    conditions = "\n".join(f"  {name + ' N' * bool(each.amounts):17}{each.help}" for name, each in CONDITIONS.items())
    parser = argparse.ArgumentParser(
        prog="tests/conditions/run",
        description=__doc__,
        epilog=f"{case.__doc__}\nThese are the conditions:\n\n{conditions}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("programs", type=Path, help="a folder with etcd")
    parser.add_argument("--named", nargs="+", default=[], metavar="SECTION", help="these sections of named.txt")
    parser.add_argument("--first", type=int, default=1, metavar="SEED", help="the first seed (default: 1)")
    parser.add_argument("--count", type=int, default=0, help="the number of seeds")
    parser.add_argument("--replay", action="append", default=[], metavar="TEXT", help="a case as it was printed")
    parser.add_argument("--jobs", type=int, default=8, help="the limit of runs at a time (default: 8)")
    parser.add_argument("--runs", type=int, help="judge each case once, after this many runs")
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="keep all logs there")
    parser.add_argument("--list", action="store_true", help="print the cases, and run none")
    return parser


class Comparison:
    def __init__(self, options: argparse.Namespace, reference: Path, folder: Path) -> None:
        self.sides = {"ours": options.programs.resolve(), "real": reference.resolve()}
        self.runs = (options.runs,) if options.runs else RUNS
        self.admission = Admission(options.jobs)
        hosts = [*ADDRESSES.values(), *(f"{name}.{DOMAIN}" for name in ADDRESSES)]
        self.certificates = Certificates(folder / "certificates", hosts)
        self.logs = (options.keep or folder).resolve()
        self.logs.mkdir(parents=True, exist_ok=True)

    async def play(self, selected: Case, side: str) -> Measures | Failure:
        name = selected.text.replace(",", "").replace(" ", "-")
        logs = tempfile.mkdtemp(prefix=f"{name}.{side}.", dir=self.logs)
        command = ["setpriv", "--pdeathsig", "KILL", "unshare", "--net", "--mount", sys.executable, "-B"]
        command += [TRIAL, selected.text, self.sides[side], self.certificates.folder, logs]
        # The kernel schedules each session apart from the others.
        process = await asyncio.create_subprocess_exec(*command, stdout=PIPE, start_new_session=True)
        output, _ = await process.communicate()
        if process.returncode:
            return Failure(f"the trial has exited with code {process.returncode}")
        result = json.loads(output)
        return Failure(result["failure"]) if "failure" in result else Measures(**result)

    async def play_both(self, selected: Case) -> list[Measures | Failure]:
        async with self.admission.slot():
            return await asyncio.gather(*(self.play(selected, side) for side in self.sides))

    async def judge(self, selected: Case) -> str:
        pairs: list[list[Measures | Failure]] = []
        for runs in self.runs:
            pairs += await asyncio.gather(*(self.play_both(selected) for _ in range(runs - len(pairs))))
            if failures := [ours for ours, _ in pairs if isinstance(ours, Failure)]:
                print(f"FAILED: {selected.text}: {failures[0]}")
                return "failed"
            ours, real = ([run for run in side if isinstance(run, Measures)] for side in zip(*pairs, strict=True))
            if real and not clearly_worse(median(ours), median(real)):
                break
        if not real:
            print(f"not judged: {selected.text}: on real etcd, {pairs[0][1]}")
            return "not judged"
        worse = clearly_worse(median(ours), median(real))
        verdict = f"FAILED: worse by {' and '.join(worse)}" if worse else "passed"
        print(f"{verdict}: {selected.text} ({len(pairs)}x): {side_by_side(median(ours), median(real))}")
        return "failed" if worse else "passed"


async def judge_all(cases: list[Case], options: argparse.Namespace, reference: Path) -> list[str]:
    with tempfile.TemporaryDirectory(prefix="conditions-") as folder:
        return await asyncio.gather(*map(Comparison(options, reference, Path(folder)).judge, cases))


def main() -> int:
    parser = make_parser()
    options = parser.parse_args()
    try:
        cases = [each for section in options.named for each in case.named(section)]
        cases += map(case.parse, options.replay)
    except ValueError as error:
        parser.error(str(error))
    fixed = len(cases)
    cases += map(case.generate, range(options.first, options.first + options.count))
    if not cases:
        parser.error("give --named, --count or --replay")
    if options.list:
        print("\n".join(each.text for each in cases))
        return 0
    if not os.environ.get("ETCD_REFERENCE_DIR"):
        parser.error("ETCD_REFERENCE_DIR is not set")
    verdicts = asyncio.run(judge_all(cases, options, Path(os.environ["ETCD_REFERENCE_DIR"])))
    results = Counter(verdicts)
    if results["not judged"]:
        print(f"LEFT OUT: {results['not judged']} cases that the Go etcd itself fails")
    print(f"{results['passed']} passed, {results['failed']} failed")
    return 0 if results["passed"] and not results["failed"] and "not judged" not in verdicts[:fixed] else 1


if __name__ == "__main__":
    sys.exit(main())
