"""Causes faults in clusters of three hosts, runs the commands that the programs advise as they are printed, and checks
that each fault goes away, and that the quorum and all acknowledged writes remain.

Only placeholders are filled in, and tokens entered. Where no command would work, none may be
advised. Pods are not covered. The suite needs root, openssl and ETCD_REFERENCE_DIR.
"""

import argparse
import itertools
import sys
import textwrap
import time
from concurrent.futures import ThreadPoolExecutor

from cluster import HostCluster
from hosts import Failure, Host, set_up_namespaces
from scenarios import SAMPLE, SCENARIOS
from setups import SETUPS

# The hosts of the packages' tests are ended after 900 s.
MAX_CLUSTER_AGE = 500
SUBNETS = itertools.count(1)


def make_parser() -> argparse.ArgumentParser:
    lines = ["setups:", *(f"  {name:22}{setup.__doc__}" for name, setup in SETUPS.items())]
    lines += ["scenarios:", *(f"  {name:22}{each.run.__doc__}" for name, each in SCENARIOS.items())]
    lines += ["HOSTS_TIMEOUT is the number of seconds for which a fact or a command is awaited; 90 by default."]
    parser = argparse.ArgumentParser(
        prog="tests/packages/run advice",
        description=__doc__,
        epilog="\n".join(lines),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--sample", action="store_true", help="only a few scenarios in a few setups")
    for flag, names in (("--setups", SETUPS), ("--scenarios", SCENARIOS)):
        parser.add_argument(flag, nargs="+", choices=names, default=list(names), metavar="NAME", help="only these")
    parser.add_argument("--jobs", type=int, default=4, help="how many clusters run at a time")
    return parser


def last_warnings(cluster: HostCluster) -> list[str]:
    lines = []
    for host in filter(Host.is_on, cluster.hosts):
        warnings = [line for line in cluster.setup.log(host).splitlines() if '"level":"info"' not in line]
        lines += [f"log of {host.name}: {line[:700]}" for line in warnings[-5:]]
    return lines


def run_setup(setup: str, names: list[str]) -> list[bool]:
    """The scenarios share a cluster for as long as they leave it whole."""
    results = []
    cluster = None
    for name in names:
        began = time.monotonic()
        problem = []
        try:
            if not cluster:
                cluster = HostCluster(SETUPS[setup], next(SUBNETS))
                cluster.prepare(with_members=not SCENARIOS[name].starts_members)
            SCENARIOS[name].check(cluster)
        except Failure as failure:
            problem = [str(failure), *last_warnings(cluster)]
        details = textwrap.indent("".join(f"{line}\n" for line in cluster.transcript + problem), "    ")
        sys.stdout.write(
            f"{'FAILED' if problem else 'ok'}: {setup} {name}, {time.monotonic() - began:.0f} s\n{details}"
        )
        cluster.transcript.clear()
        results.append(not problem)
        is_old = time.monotonic() - cluster.booted_at > MAX_CLUSTER_AGE
        if problem or is_old or SCENARIOS[name].is_final or name == names[-1]:
            cluster.destroy()
            cluster = None
    return results


def main() -> int:
    options = make_parser().parse_args()
    set_up_namespaces()

    def selected(setup: str) -> list[str]:
        names = SAMPLE.get(setup, []) if options.sample else SCENARIOS
        names = [name for name in names if name in options.scenarios and SCENARIOS[name].applies(SETUPS[setup])]
        return sorted(names, key=lambda name: (not SCENARIOS[name].starts_members, SCENARIOS[name].is_final))

    with ThreadPoolExecutor(options.jobs) as pool:
        by_setup = pool.map(lambda setup: run_setup(setup, selected(setup)), options.setups)
        results = [result for each in by_setup for result in each]
    if options.sample:
        print("LEFT OUT: the other scenarios and setups: this is a sample")
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if results and all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
