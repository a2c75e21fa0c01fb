#!/usr/bin/env python3
"""Generates the reference of commands, routes and facts.

    scripts/generate-reference.py PROGRAM [--check]

The sources are `PROGRAM COMMAND --help`, crates/api/openapi.json and the table of crates/diagnosis.
The text above the marker of each page is kept. With --check nothing is written, and the exit code
is 1 if a page is out of date. It is also 1 if a state of the diagnosis has no row in conditions.md.
"""

import argparse
import difflib
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
REFERENCE = ROOT / "docs/reference"
MARKER = "<!-- Generated from here on by scripts/generate-reference.py. -->\n"

# Commands whose options have a page of their own.
OPTIONS_ELSEWHERE = {
    "serve": "Run one node, with `--config FILE` and [its options](configuration.md#options).",
    "etcd": "Run one node with [the flags, variables or file of etcd](etcd-flags.md).",
}

# The sections of routes.md, with the tags of OpenAPI that each has.
ROUTE_SECTIONS = {
    "Keys": ["keys", "watches", "sessions", "key-use", "restore-keys"],
    "Leases and locks": ["leases", "locks"],
    "Cluster": ["cluster"],
    "Health and diagnosis": ["health", "status", "doctor", "integrity", "scrub", "repairs", "refusals"],
    "Archive": ["backup", "snapshot"],
    "Jobs": ["jobs"],
    "Sites": ["dr"],
    "Users and roles": ["auth"],
}

# An option in a help text: its first line, and the lines that are blank or indented further.
OPTION = re.compile(r"^(?:  -\w, |      )(--[\w-]+).*\n(?:(?: {7,}.*)?\n)*", re.MULTILINE)
COMMAND_LIST = re.compile(r"^((?:\w[\w ]* c|C)ommands):\n((?:  .*\n)+)", re.MULTILINE)

Json = dict[str, Any]


def help_text(program: Path, command: list[str]) -> str:
    """The help of a command, whatever the terminal, the environment and the program's name."""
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
    text = re.sub(r"(\[env:\s+\w+)=\]", r"\1]", text)
    return "".join(line.rstrip() + "\n" for line in text.splitlines())


def command_names(listing: str) -> list[str]:
    return [name for name in re.findall(r"^  (\S+)", listing, re.MULTILINE) if name != "help"]


def first_words(option: str) -> list[str]:
    """Name and summary of an option, which are the same in the short and the long layout."""
    return re.split(r"\n\n|\[env:", option)[0].split()


def compact(text: str) -> str:
    """Removes the blank lines between and within options, and headings with nothing below."""
    text = re.sub(r"\n\n+(?= {6}|  -\w, |  [<\[])", "\n", text)
    text = re.sub(r"\n*^(?:Options|Cluster):\n+(?=\S|\Z)", "\n\n", text, flags=re.MULTILINE)
    return re.sub(r"\n{3,}", "\n\n", text).strip("\n")


def code_block(text: str) -> str:
    return f"```text\n{compact(text)}\n```\n"


def command_sections(program: Path, command: list[str], common: list[list[str]]) -> Iterator[str]:
    """The section of a command, and those of its subcommands."""
    name = " ".join(command)
    text = help_text(program, command)
    shared: list[str] = []

    def unless_common(option: re.Match[str]) -> str:
        if first_words(option[0]) in common:
            shared.append(f"`{option[1]}`")
        elif option[1] != "--help":
            return option[0]
        return "\n"

    yield f"{'#' * (len(command) + 2)} mainstay {name}\n"
    if name in OPTIONS_ELSEWHERE:
        yield OPTIONS_ELSEWHERE[name] + "\n"
        return
    yield code_block(OPTION.sub(unless_common, text))
    if shared:
        yield f"[Common options](#common-options): {', '.join(shared)}.\n"
    for _heading, listing in COMMAND_LIST.findall(text):
        for below in command_names(listing):
            yield from command_sections(program, [*command, below], common)


def commands(program: Path) -> Iterator[str]:
    text = help_text(program, [])
    groups = [(heading, command_names(names)) for heading, names in COMMAND_LIST.findall(text)]
    options = [it[0] for it in OPTION.finditer(text) if it[1] not in ("--help", "--version")]
    if not groups or not options:
        sys.exit(f"{program} --help lists no commands or no options")
    yield "".join(
        f"- {heading}: {', '.join(f'[{name}](#mainstay-{name})' for name in names)}\n"
        for heading, names in groups
    )
    yield "## Common options\n"
    yield code_block("".join(options))
    common = [first_words(option) for option in options]
    for heading, names in groups:
        yield f"## {heading}\n"
        for name in names:
            yield from command_sections(program, [name], common)


def table(header: list[str], rows: list[list[str]]) -> str:
    def line(cells: list[str]) -> str:
        return "| " + " | ".join(re.sub(r"([|*<])", r"\\\1", cell) for cell in cells) + " |\n"

    return line(header) + "|---" * len(header) + "|\n" + "".join(map(line, rows))


def parameter_table(parameters: list[Json]) -> str:
    rows = []
    for parameter in parameters:
        default = parameter["schema"].get("default")
        default = "" if default is None else "`" + json.dumps(default).strip('"') + "`"
        default = "required" if parameter["required"] else default
        rows.append([f"`{parameter['name']}`", parameter["in"], default, parameter["description"]])
    return table(["parameter", "in", "default", "meaning"], rows)


def route_section(method: str, path: str, operation: Json) -> Iterator[str]:
    yield f"### `{method.upper()} {path}`\n"
    parameters: list[Json] = operation.get("parameters", [])
    shared = [f"`{it['$ref'].rpartition('/')[2]}`" for it in parameters if "$ref" in it]
    own = [it for it in parameters if "$ref" not in it]
    text = f"{operation['summary']}."
    for content in operation.get("requestBody", {}).get("content", {}).values():
        schema = content["schema"].get("$ref", "").rpartition("/")[2]
        text += f" The body is JSON of the schema `{schema}`." if schema else " The body is raw bytes."
    yield f"{text} Statuses: {', '.join(sorted(operation['responses']))}.\n"
    if own:
        yield parameter_table(own)
    if shared:
        yield f"[Common parameters](#common-parameters): {', '.join(shared)}.\n"


def routes() -> Iterator[str]:
    document: Json = json.loads((ROOT / "crates/api/openapi.json").read_text(encoding="utf-8"))
    yield "## Common parameters\n"
    yield parameter_table(list(document["components"]["parameters"].values()))
    headings = {tag: heading for heading, tags in ROUTE_SECTIONS.items() for tag in tags}
    sections: dict[str, list[str]] = {heading: [] for heading in ROUTE_SECTIONS}
    for path, methods in sorted(document["paths"].items()):
        for method, operation in sorted(methods.items()):
            heading = headings.get(operation["tags"][0], "Other routes")
            sections.setdefault(heading, []).extend(route_section(method, path, operation))
    for heading, blocks in sections.items():
        yield f"## {heading}\n"
        yield from blocks


def diagnosis_source(name: str) -> str:
    return (ROOT / "crates/diagnosis/src" / name).read_text(encoding="utf-8")


def facts() -> Iterator[str]:
    source = diagnosis_source("table.rs").partition("\ntable! {\n")[2].partition("\n}\n")[0]
    rows = [
        [f"`{code}`", " ".join(comment.replace("///", "").split())]
        for comment, code in re.findall(r'((?: +///.*\n)+) +\w+ "(\w+)" =>', source)
    ]
    if not rows or len(rows) != source.count('" =>'):
        sys.exit("crates/diagnosis/src/table.rs has rows that this script cannot read")
    yield table(["code", "meaning"], rows)


def undocumented_states() -> list[str]:
    """The advice for a state is composed at run time, so its row is written by hand."""
    source = diagnosis_source("state.rs").partition("pub enum State {")[2]
    states = re.findall(r'\w+ = "(\w+)",', source)
    if not states:
        sys.exit("crates/diagnosis/src/state.rs has no states that this script can read")
    page = (REFERENCE / "conditions.md").read_text(encoding="utf-8").partition(MARKER)[0]
    return [state for state in states if f"\n| `{state}` |" not in page]


def main() -> int:
    parser = argparse.ArgumentParser(description="Generates pages of docs/reference.")
    parser.add_argument("program", type=Path, help="a build of mainstay")
    parser.add_argument("--check", action="store_true", help="compare, and write nothing")
    arguments = parser.parse_args()
    program: Path = arguments.program.resolve()
    if not program.is_file():
        parser.error(f"{arguments.program} is no file")

    problems = [f"docs/reference/conditions.md has no row for `{it}`" for it in undocumented_states()]
    pages = {"commands.md": commands(program), "routes.md": routes(), "conditions.md": facts()}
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
