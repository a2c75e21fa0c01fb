#!/usr/bin/env python3
"""Takes pictures of the console of local clusters that it starts and breaks.

    scripts/screenshots.py MAINSTAY DIRECTORY [--manual] [--warm-up SECONDS]

DIRECTORY gets the overview in each state of the runbook, such as `no-quorum.png`. With --manual, the
pictures in docs/images are made anew, too. It needs chromedriver (Debian: chromium-driver).
"""

import argparse
import base64
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

IMAGES = Path(__file__).resolve().parent.parent / "docs" / "images"
WIDTH, HEIGHT = 1360, 860
WAIT_SECONDS = 120
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("MAINSTAY_")}
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))

Pictures = Generator[tuple[str, bytes], None, None]


def call(method: str, url: str, body: Any = None) -> bytes:
    data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
    with OPENER.open(urllib.request.Request(url, data, method=method), timeout=60) as response:
        return bytes(response.read())


def until(what: str, attempt: Callable[[], Any]) -> Any:
    """The first true result of `attempt`."""
    deadline = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < deadline:
        with suppress(OSError, ValueError):
            if result := attempt():
                return result
        time.sleep(0.3)
    raise SystemExit(f"waited {WAIT_SECONDS} s in vain for {what}")


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


@contextmanager
def running(*command: str | Path) -> Iterator[None]:
    """Runs a program, and ends it together with its children."""
    process = subprocess.Popen(command, env=ENVIRONMENT | {"MAINSTAY_CLUSTER_NAME": "production"},
                               stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True)
    try:
        yield
    finally:
        process.terminate()
        with suppress(subprocess.TimeoutExpired):
            process.wait(20)
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)


class Browser:
    def __init__(self, stack: ExitStack) -> None:
        driver = free_address()
        stack.enter_context(running("chromedriver", f"--port={driver.split(':')[1]}"))
        until("chromedriver", lambda: call("GET", f"http://{driver}/status"))
        flags = ["--headless=new", "--remote-debugging-pipe", "--disable-background-networking",
                 "--disable-component-update", "--disable-gpu", "--disable-lcd-text", "--hide-scrollbars",
                 "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
        # Chromium does not start as root with its sandbox.
        flags += ["--no-sandbox"] if os.geteuid() == 0 else []
        wanted = {"capabilities": {"alwaysMatch": {"goog:chromeOptions": {"args": flags}}}}
        session = json.loads(call("POST", f"http://{driver}/session", wanted))["value"]["sessionId"]
        self.session = f"http://{driver}/session/{session}"
        stack.callback(call, "DELETE", self.session)
        self.devtools("Emulation.setDeviceMetricsOverride",
                      width=WIDTH, height=HEIGHT, deviceScaleFactor=1, mobile=False)

    def command(self, name: str, **parameters: Any) -> Any:
        return json.loads(call("POST", f"{self.session}/{name}", parameters))["value"]

    def devtools(self, name: str, **parameters: Any) -> Any:
        return self.command("goog/cdp/execute", cmd=name, params=parameters)

    def shows(self, selector: str) -> bool:
        script = "return document.querySelector(arguments[0]) !== null"
        return bool(self.command("execute/sync", script=script, args=[selector]))

    def open(self, url: str, selector: str) -> None:
        self.command("url", url=url)
        until(f"{selector} at {url}", lambda: self.shows(selector))

    def picture(self, selector: str) -> bytes:
        """A picture that is taken while the page has an element."""
        def attempt() -> bytes | None:
            if not self.shows(selector):
                return None
            time.sleep(0.5)  # for the colours to change
            data = self.devtools("Page.captureScreenshot", format="png")["data"]
            return base64.b64decode(data) if self.shows(selector) else None

        try:
            return bytes(until(selector, attempt))
        except SystemExit as error:
            text = self.command("execute/sync", script="return document.body.innerText", args=[])
            raise SystemExit(f"{error}; the page says: {' '.join(text.split())[:1000]}") from None

    def overview(self, url: str, state: str) -> bytes:
        self.open(url, "#verdict")
        return self.picture(f"#verdict[data-state={state}]")


class Cluster:
    """A running `mainstay dev`."""

    def __init__(self, stack: ExitStack, program: Path, directory: Path, *options: str | Path) -> None:
        self.program, self.directory = program, directory
        stack.enter_context(running(program, "dev", "--base-port=0", "--data-dir", directory, *options))
        nodes = until("mainstay dev", lambda: json.loads((directory / "dev.json").read_text())["nodes"])
        self.nodes: dict[str, dict[str, Any]] = {node["name"]: node for node in nodes}
        self.first = nodes[0]["name"]
        until("a write", lambda: self.put("config/feature-flags", {"new_checkout": False}))

    def url(self, name: str) -> str:
        return str(self.nodes[name]["client_url"])

    def put(self, key: str, value: Any) -> bytes:
        return call("PUT", f"{self.url(self.first)}/v1/kv/{key}", value)

    def configure(self, **settings: Any) -> None:
        call("PUT", f"{self.url(self.first)}/v1/cluster/settings", settings)

    def leader(self) -> str:
        def leaders() -> list[str]:
            members = json.loads(call("GET", f"{self.url(self.first)}/v1/cluster"))["members"]
            return [member["name"] for member in members if member["role"] == "leader"]

        return str(until("a leader", leaders)[0])

    def run(self, *arguments: str | Path) -> None:
        subprocess.run([self.program, *arguments], env=ENVIRONMENT, stdout=subprocess.DEVNULL, check=True)

    def dev(self, *arguments: str) -> None:
        """Runs a subcommand of `mainstay dev`, such as `kill n1`."""
        self.run("dev", *arguments, "--data-dir", self.directory)

    def restart_without_data(self, *names: str) -> None:
        """Restarts these nodes, which must have been killed, with empty data directories."""
        for name in names:
            shutil.rmtree(self.nodes[name]["data_dir"])
        self.dev("restart")

    def fill(self, seconds: int) -> None:
        """Writes keys as an application might, and gives the charts something to show."""
        for service, count in [("checkout", 3), ("search", 2), ("web", 4)]:
            for number in range(1, count + 1):
                self.put(f"services/{service}/{service}-{number}", f"10.0.{count}.{number}:8080".encode())
        self.put("config/log-level", b"info")
        database: dict[str, Any] = {"host": "db-1.internal", "port": 5432, "pool": {"min": 2, "max": 20}}
        for change in [{}, {"pool": {"min": 2, "max": 50}}, {"host": "db-2.internal"}]:
            database |= change
            self.put("config/database", database)
        chance, deadline = random.Random(1), time.monotonic() + seconds
        while time.monotonic() < deadline:
            self.put(f"jobs/{chance.randrange(200)}", b"done")
            for _read in range(chance.randrange(4)):
                call("GET", f"{self.url(self.first)}/v1/kv/config/database")
            time.sleep(chance.uniform(0.02, 0.1 + time.monotonic() % 20 / 50))


def of_two_sites(browser: Browser, program: Path, work: Path, warm_up: int) -> Pictures:
    with ExitStack() as stack:
        cluster = Cluster(stack, program, work / "sites", "--sites=2")
        cluster.fill(warm_up)
        yield "healthy", browser.overview(cluster.url("a1"), "healthy")
        browser.open(f"{cluster.url('a1')}/console/keys?key=config/database", "#versions")
        yield "keys", browser.picture("#versions")
        yield "standby", browser.overview(cluster.url("b1"), "healthy")
        cluster.dev("kill", "a1", "a2", "a3", "wa")
        browser.picture("#verdict[data-state=failed_over]")
        cluster.first = "b1"
        cluster.fill(min(warm_up, 10))
        yield "failed-over", browser.picture("#verdict[data-state=failed_over]")


def of_one_site(browser: Browser, program: Path, work: Path, warm_up: int) -> Pictures:
    with ExitStack() as stack:
        archive = work / "archive"
        cluster = Cluster(stack, program, work / "site", "--archive", archive)
        leader = cluster.leader()
        cluster.first, other = (name for name in cluster.nodes if name != leader)
        url = cluster.url(cluster.first)
        cluster.fill(warm_up)

        # The leader may have changed meanwhile.
        call("POST", f"{url}/v1/cluster/leader", {"to": leader})
        cluster.dev("kill", leader)
        browser.overview(url, "member_down")
        cluster.fill(min(warm_up, 10))
        yield "node-down", browser.picture("#verdict[data-state=member_down]")

        # The new node stays a learner until it is photographed.
        cluster.configure(learner_stable_ms=10 * WAIT_SECONDS * 1000)
        cluster.restart_without_data(leader)
        until("the new node", lambda: call("GET", cluster.url(leader)))
        cluster.run("member", "add", cluster.nodes[leader]["peer_address"], "--endpoints", url)
        yield "replacing", browser.picture("#verdict[data-state=replacing]")
        cluster.configure(learner_stable_ms=1000)
        browser.overview(url, "healthy")

        cluster.configure(read_only=True)
        yield "read-only", browser.picture("#verdict[data-state=read_only]")
        cluster.configure(read_only=False)

        archive.rename(work / "away")
        archive.touch()
        cluster.put("jobs/last", b"done")
        yield "archive-away", browser.picture("#verdict[data-state=archive_away]")
        archive.unlink()
        (work / "away").rename(archive)
        browser.overview(url, "healthy")
        cluster.dev("kill", leader, other)
        yield "no-quorum", browser.picture("#verdict[data-state=no_quorum]")


def of_a_founder(browser: Browser, program: Path, work: Path) -> Pictures:
    with ExitStack() as stack:
        cluster = Cluster(stack, program, work / "founders")
        # A new node that cannot reach the other founders waits for them.
        cluster.dev("partition", cluster.first)
        cluster.dev("kill", *cluster.nodes)
        cluster.restart_without_data(*cluster.nodes)
        until("the founder", lambda: call("GET", cluster.url(cluster.first)))
        browser.open(cluster.url(cluster.first), "#picture .node.warning")
        yield "founding", browser.picture("#verdict[data-state=founding]")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", metavar="MAINSTAY", type=Path)
    parser.add_argument("directory", metavar="DIRECTORY", type=Path)
    parser.add_argument("--manual", action="store_true", help="also replace the pictures in docs/images")
    parser.add_argument("--warm-up", metavar="SECONDS", type=int, default=60, help="how long the charts fill")
    options = parser.parse_args()
    if not shutil.which("chromedriver"):
        raise SystemExit("chromedriver is not installed; on Debian it is in the package chromium-driver")
    program = options.program.resolve()
    in_manual = {"healthy": "console", "node-down": "leader-lost", "failed-over": "site-lost", "keys": "keys"}
    options.directory.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        work, browser = Path(stack.enter_context(tempfile.TemporaryDirectory())), Browser(stack)
        for pictures in [of_two_sites(browser, program, work, options.warm_up),
                         of_one_site(browser, program, work, options.warm_up),
                         of_a_founder(browser, program, work)]:
            stack.callback(pictures.close)
            for name, picture in pictures:
                files = [] if name == "keys" else [options.directory / f"{name}.png"]
                files += [IMAGES / f"{in_manual[name]}.png"] if options.manual and name in in_manual else []
                for file in files:
                    file.write_bytes(picture)
                    print(file, flush=True)


if __name__ == "__main__":
    main()
