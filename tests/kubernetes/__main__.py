"""Runs Kubernetes on Mainstay. scripts/check-kubernetes.sh finds the programs and calls this."""

import argparse
import dataclasses
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path

from sandbox import CALL_ERRORS, Sandbox
from scenarios import chart, guide, members, recovery, serving, short
from sizes import Sizes

SCENARIOS: dict[str, Callable[[Sandbox, Sizes], None]] = {
    "short": short.short,
    "manifests": chart.manifests,
    "guide": guide.guide,
    "two-servers": serving.two_servers,
    "pods": serving.many_pods,
    "swap": members.swap,
    "grow-and-shrink": members.grow_and_shrink,
    "killed-leader": members.killed_leader,
    "rolling-restart": members.rolling_restart,
    "restore": recovery.restore,
    "switchover": recovery.switchover,
}


def parse_arguments() -> argparse.Namespace:
    listed = "\n".join(f"  {name:17}{scenario.__doc__}" for name, scenario in SCENARIOS.items())
    parser = argparse.ArgumentParser(
        prog="scripts/check-kubernetes.sh",
        epilog=f"scenarios:\n{listed}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("program", type=Path, help="the file mainstay")
    parser.add_argument("scenarios", nargs="*", metavar="scenario", help="default: short; or all")
    parser.add_argument("--keep-logs", type=Path, metavar="DIRECTORY")
    for size in dataclasses.fields(Sizes):
        parser.add_argument(
            "--" + size.name.replace("_", "-"),
            type=int,
            default=size.default,
            metavar="N",
            help=f"{size.metadata['help']} (default: {size.default})",
        )
    arguments = parser.parse_intermixed_args()
    if not arguments.program.is_file():
        parser.error(f"{arguments.program} is not a file")
    if not 1 <= arguments.api_servers <= 4:
        parser.error("--api-servers is 1 to 4")
    if arguments.scenarios == ["all"]:
        arguments.scenarios = list(SCENARIOS)
    for name in arguments.scenarios:
        if name not in SCENARIOS:
            parser.error(f"there is no scenario {name}; there are {', '.join(SCENARIOS)}")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    sizes = Sizes(
        **{size.name: getattr(arguments, size.name) for size in dataclasses.fields(Sizes)}
    )
    for ending in (signal.SIGTERM, signal.SIGHUP):  # The sandbox ends its processes on the way out.
        signal.signal(ending, lambda number, _frame: sys.exit(128 + number))
    failed = []
    for name in arguments.scenarios or ["short"]:
        print(f"==> {name}", flush=True)
        started = time.monotonic()
        logs = arguments.keep_logs and arguments.keep_logs / name
        try:
            with Sandbox(arguments.program.resolve(), logs) as sandbox:
                SCENARIOS[name](sandbox, sizes)
        except CALL_ERRORS as error:
            print(f"FAIL  {error or repr(error)}")
            failed.append(name)
        print(f"      {time.monotonic() - started:.0f} s", flush=True)
    if failed:
        print(f"failed: {', '.join(failed)}", file=sys.stderr)
    return 1 if failed else 0


sys.exit(main())
