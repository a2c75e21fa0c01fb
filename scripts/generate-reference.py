#!/usr/bin/env python3
"""Generates the reference of commands, routes, conditions and metrics, with one line for each.

    scripts/generate-reference.py PROGRAM [--check]

The sources are `PROGRAM COMMAND --help`, crates/api/openapi.json, the tables of crates/diagnosis,
and the metrics of a node and a canary that the script runs on loopback.
The text above the marker of each page is kept. With --check nothing is written, and the exit code
is 1 if a page is out of date. It is also 1 if conditions.md does not describe every alert.
"""

import argparse
import contextlib
import difflib
import json
import re
import socket
import subprocess
import sys
import tempfile
import time
import tomllib
import urllib.request
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
REFERENCE = ROOT / "docs/reference"
MARKER = "<!-- Generated from here on by scripts/generate-reference.py. -->\n"
PERMISSIONS = ROOT / "tests/tests/cluster/security/permissions/calls.toml"

# The sections of routes.md, with the tags of OpenAPI that each has.
ROUTE_SECTIONS = {
    "Keys": ["keys", "watches", "batch", "sessions", "key-use", "restore-keys"],
    "Leases and locks": ["leases", "locks"],
    "Cluster": ["cluster", "usage"],
    "Health and diagnosis": [
        "health",
        "status",
        "doctor",
        "integrity",
        "scrub",
        "repairs",
        "refusals",
    ],
    "Archive and jobs": ["backup", "snapshot", "jobs"],
    "Sites": ["dr"],
    "Users and roles": ["auth"],
}

COMMAND_LIST = re.compile(r"^((?:\w[\w ]* c|C)ommands):\n((?:  .*\n)+)", re.MULTILINE)
# A command in such a list. Its summary continues on lines that are indented further.
COMMAND = re.compile(r"^  (\S+) +(.*(?:\n   .*)*)", re.MULTILINE)

# These metrics are the last to appear, after a restore drill and after a round of the canary.
LAST_OF_NODE = "mainstay_restore_drill_lost_seconds"
LAST_OF_CANARY = "mainstay_canary_last_success_timestamp_seconds"
METRICS_WAIT_SECONDS = 120

Json = dict[str, Any]


def section(heading: str, lines: Iterable[str]) -> str:
    return f"## {heading}\n\n" + "".join(lines)


def line(name: str, meaning: str, mark: str = "") -> str:
    return f"- `{name}`{mark}: {' '.join(meaning.split()).removesuffix('.')}.\n"


def command_lists(program: Path, command: list[str]) -> list[tuple[str, str]]:
    """The headings and the lists of commands in a help, whatever the terminal and environment."""
    text = subprocess.run(
        ["mainstay", *command, "--help"],
        executable=program,
        env={"COLUMNS": "100"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        check=True,
        timeout=60,
    ).stdout
    return COMMAND_LIST.findall(text)


def command_lines(program: Path, parent: list[str], listing: str) -> Iterator[str]:
    for name, summary in COMMAND.findall(listing):
        if name != "help":
            command = [*parent, name]
            yield "  " * len(parent) + line(" ".join(command), summary)
            for _heading, below in command_lists(program, command):
                yield from command_lines(program, command, below)


def commands(program: Path) -> Iterator[str]:
    for heading, listing in command_lists(program, []):
        yield section(heading, command_lines(program, [], listing))


def routes() -> Iterator[str]:
    document: Json = json.loads((ROOT / "crates/api/openapi.json").read_text(encoding="utf-8"))
    groups: dict[str, list[str]] = tomllib.loads(PERMISSIONS.read_text(encoding="utf-8"))
    callers = {call: group for group, calls in groups.items() for call in calls}
    headings = {tag: heading for heading, tags in ROUTE_SECTIONS.items() for tag in tags}
    sections: dict[str, list[str]] = {heading: [] for heading in ROUTE_SECTIONS}
    for path, methods in sorted(document["paths"].items()):
        for method, operation in sorted(methods.items()):
            route = f"{method.upper()} {path}"
            mark = "" if callers[route] == "root" else f" *({callers[route]})*"
            heading = headings.get(operation["tags"][0], "Other routes")
            sections.setdefault(heading, []).append(line(route, operation["summary"], mark))
    return (section(heading, lines) for heading, lines in sections.items())


def diagnosis_source(name: str) -> str:
    return (ROOT / "crates/diagnosis/src" / name).read_text(encoding="utf-8")


def documented_names(file: str, start: str, row: str) -> list[str]:
    """The rows of a table in the source. `row` is what follows a doc comment, with the name."""
    source = diagnosis_source(file).partition(start)[2].partition("\n}\n")[0]
    rows = re.findall(rf"((?: +///.*\n)+) +{row}", source)
    if not rows or len(rows) != len(re.findall(row, source)):
        sys.exit(f"crates/diagnosis/src/{file} has rows that this script cannot read")
    return [line(name, comment.replace("///", "")) for comment, name in rows]


def conditions() -> Iterator[str]:
    yield section("States", documented_names("state.rs", "pub enum State {", r'\w+ = "(\w+)",'))
    introduction = (
        "Conditions are derived from *facts*: observations that each node makes about itself. "
        "`GET /v1/node/report` lists a node's facts. Each has one of these codes, and some have a "
        "`subject` that says what they are about.\n\n"
    )
    facts = documented_names("table.rs", "\ntable! {\n", r'\w+ "(\w+)" =>')
    yield section("Facts", [introduction, *facts])


def undocumented_alerts() -> list[str]:
    """Alerts follow from facts and from states, so their descriptions are written by hand."""
    source = diagnosis_source("table.rs") + diagnosis_source("alerts.rs").partition("#[cfg(")[0]
    alerts = set(re.findall(r'(?:alerts?|AlertCondition::new)\("(\w+)"', source))
    page = (REFERENCE / "conditions.md").read_text(encoding="utf-8").partition(MARKER)[0]
    return sorted(alert for alert in alerts if f"`{alert}`" not in page)


def free_addresses(count: int) -> list[str]:
    with contextlib.ExitStack() as stack:
        servers = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
        return [f"127.0.0.1:{stack.enter_context(it).getsockname()[1]}" for it in servers]


@contextlib.contextmanager
def running(program: Path, directory: str, arguments: str) -> Iterator[None]:
    with subprocess.Popen(
        [program, *arguments.split()],
        cwd=directory,
        env={},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
    ) as process:
        try:
            yield
        finally:
            process.kill()


def scrape(address: str, last_metric: str) -> str:
    """The metrics at `address`, once they include `last_metric`."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    deadline = time.monotonic() + METRICS_WAIT_SECONDS
    while time.monotonic() < deadline:
        with (
            contextlib.suppress(OSError),
            opener.open(f"http://{address}/metrics", timeout=10) as response,
        ):
            page: str = response.read().decode()
            if f"\n{last_metric}" in page:
                return page
        time.sleep(0.2)
    sys.exit(f"{address} has not served {last_metric} within {METRICS_WAIT_SECONDS} seconds")


def metrics(program: Path) -> Iterator[str]:
    """The metrics of a node that has every feature which adds some, and of its canary."""
    client, peer, canary = free_addresses(3)
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "node.toml").write_text(
            f"client_addr = '{client}'\npeer_addr = '{peer}'\nlog = 'error'\n"
            "zone = 'a'\npreferred_zone = 'a'\n"
            f"archive = '{directory}/archive'\narchive_drills = '*/2 * * * * *'\n"
            "tls_mode = 'allow'\ncert_file = 'tls/node.crt'\nkey_file = 'tls/node.key'\n",
            encoding="utf-8",
        )
        subprocess.run(
            [program, "tls", "init", "--dir", "tls", "node=127.0.0.1"],
            cwd=directory,
            env={},
            capture_output=True,
            check=True,
            timeout=60,
        )
        with running(program, directory, "serve --config node.toml"):
            page = scrape(client, LAST_OF_NODE)
            check = f"canary --endpoints {client} --metrics-listen {canary} --interval 1s"
            with running(program, directory, check):
                page += scrape(canary, LAST_OF_CANARY)
    # In OpenMetrics, which the canary serves, only the samples of a counter have the suffix.
    described = sorted(
        (name.removesuffix("_total") + "_total" if kind == "counter" else name, meaning)
        for name, meaning, kind in re.findall(r"# HELP (\w+) (.*)\n# TYPE \w+ (\w+)", page)
    )
    for heading, is_own in ("Mainstay's own metrics", True), ("Standard metrics", False):
        found = [it for it in described if it[0].startswith("mainstay_") == is_own]
        yield section(heading, (line(name, meaning) for name, meaning in found))


def main() -> int:
    parser = argparse.ArgumentParser(description="Generates pages of docs/reference.")
    parser.add_argument("program", type=Path, help="a build of mainstay")
    parser.add_argument("--check", action="store_true", help="compare, and write nothing")
    arguments = parser.parse_args()
    program: Path = arguments.program.resolve()
    if not program.is_file():
        parser.error(f"{arguments.program} is no file")

    problems = [f"docs/reference/conditions.md lacks the alert {it}" for it in undocumented_alerts()]
    pages = {
        "commands.md": commands(program),
        "routes.md": routes(),
        "conditions.md": conditions(),
        "metrics.md": metrics(program),
    }
    for name, blocks in pages.items():
        old = (REFERENCE / name).read_text(encoding="utf-8")
        introduction, marker, _generated = old.partition(MARKER)
        if not marker:
            sys.exit(f"docs/reference/{name} lacks the line {MARKER.strip()}")
        new = "\n".join([introduction + marker, *blocks])
        if not arguments.check:
            (REFERENCE / name).write_text(new, encoding="utf-8")
        elif new != old:
            lines = old.splitlines(keepends=True), new.splitlines(keepends=True)
            sys.stderr.writelines(difflib.unified_diff(*lines, name, "generated"))
            problems.append(
                f"docs/reference/{name} is out of date; "
                f"run scripts/generate-reference.py {arguments.program}"
            )
    for problem in problems:
        print(problem, file=sys.stderr)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
