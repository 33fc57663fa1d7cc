"""Changes the packaged service as administrators do. Each change must just work with the sandbox on, or be denied with
its cause and a cure that works as printed. A restart, the timers' services and a reboot follow."""

import argparse
import itertools
import queue
import random
import sys
import textwrap
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from change import ANYWHERE, NEW, USED
from hosts import Failure, Host, set_up_namespaces
from room import INSTALLATIONS, Room
from stories import STORIES
from story import Story
from table import CHANGES, FIXED_PAIRS
from trial import try_changes

Trials = dict[str, Story]
SAMPLE_STORIES = ("watchdog-of-standbys", "unchanged", "tutorial-one-node", "logs-rotated")
SAMPLE_CHANGES = (
    (NEW, "umask-027", "certificates-in-flags"),
    (USED, "another-user", "state-moved-and-linked"),
    (USED, "data-behind-closed-parent", "port-443"),
    (USED, "backups-on-another-disk", "port-in-flags"),
)
DEFAULT_PAIRS = 40


def make_parser() -> argparse.ArgumentParser:
    lines = ["changes:"]
    lines += [f"  {name:34}{each.steps.__doc__}{' (denied)' * bool(each.denied)}" for name, each in CHANGES.items()]
    lines += ["with steps of their own:", *(f"  {name:34}{each.__doc__}" for name, each in STORIES.items())]
    lines += ["HOSTS_TIMEOUT is the number of seconds for which a fact or a command is awaited; 150 by default."]
    parser = argparse.ArgumentParser(
        prog="tests/packages/run changes",
        description=__doc__,
        epilog="\n".join(lines),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--sample", action="store_true", help="only a few trials")
    parser.add_argument("--changes", nargs="+", metavar="NAME", help="only these; A+B is a pair")
    parser.add_argument("--starts", nargs="+", choices=ANYWHERE, default=ANYWHERE, help="only on such machines")
    parser.add_argument("--pairs", type=int, help=f"how many pairs are drawn; {DEFAULT_PAIRS} in a full run, else none")
    parser.add_argument("--seed", type=int, default=int(time.time()), help="draws the pairs; the time by default")
    parser.add_argument("--format", choices=INSTALLATIONS, default="deb", help="the package that is installed")
    parser.add_argument("--jobs", type=int, default=4, help="how many trials run at a time")
    return parser


def trial_of(start: str, *names: str) -> Trials:
    changes = [change for name, change in CHANGES.items() if name in names]
    return {f"{'+'.join(names)} ({start})": partial(try_changes, changes=changes, start=start)}


def common_starts(names: tuple[str, ...], starts: list[str]) -> list[str]:
    return [start for start in starts if all(start in CHANGES[name].starts for name in names)]


def drawn_pairs(count: int, seed: int, starts: list[str]) -> Trials:
    chance = random.Random(seed)
    pairs = [pair for pair in itertools.combinations(CHANGES, 2) if CHANGES[pair[0]].goes_with(CHANGES[pair[1]])]
    pairs = [pair for pair in pairs if common_starts(pair, starts)]
    trials: Trials = {}
    for pair in chance.sample(pairs, min(count, len(pairs))):
        trials |= trial_of(chance.choice(common_starts(pair, starts)), *pair)
    return trials


def select(parser: argparse.ArgumentParser, options: argparse.Namespace) -> Trials:
    trials: Trials = {}
    if options.sample:
        trials |= {name: STORIES[name] for name in SAMPLE_STORIES}
        for start, *names in SAMPLE_CHANGES:
            trials |= trial_of(start, *names)
    is_full = not options.sample and not options.changes
    for name in [*STORIES, *CHANGES, *map("+".join, FIXED_PAIRS)] if is_full else options.changes or []:
        names = tuple(name.split("+"))
        if name in STORIES:
            trials[name] = STORIES[name]
        elif set(names) <= set(CHANGES):
            for start in common_starts(names, options.starts):
                trials |= trial_of(start, *names)
        else:
            parser.error(f"there is no change {name}")
    if count := DEFAULT_PAIRS * is_full if options.pairs is None else options.pairs:
        print(f"{count} pairs of the seed {options.seed}")
        trials |= drawn_pairs(count, options.seed, options.starts)
    return trials


def run_trial(rooms: queue.SimpleQueue[Room], name: str, steps: Story) -> bool:
    room = rooms.get()
    began = time.monotonic()
    problem = []
    try:
        steps(room)
    except Failure as failure:
        problem = [str(failure), *(line for host in filter(Host.is_on, room.machines) for line in host.last_errors())]
    finally:
        transcript, room.transcript = room.transcript, []
        room.clear()
        rooms.put(room)
    details = textwrap.indent("".join(f"{line}\n" for line in transcript + problem), "    ")
    sys.stdout.write(
        f"{'FAILED' if problem else 'ok'}: {room.format} {name}, {time.monotonic() - began:.0f} s\n{details}"
    )
    return not problem


def main() -> int:
    parser = make_parser()
    options = parser.parse_args()
    trials = select(parser, options)
    set_up_namespaces()
    rooms: queue.SimpleQueue[Room] = queue.SimpleQueue()
    for subnet in range(1, options.jobs + 1):
        rooms.put(Room(subnet, options.format))
    with ThreadPoolExecutor(options.jobs) as pool:
        results = list(pool.map(partial(run_trial, rooms), trials, trials.values()))
    if options.sample:
        print("LEFT OUT: the other changes, and the rpm: this is a sample")
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if results and all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
