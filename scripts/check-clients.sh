#!/usr/bin/env bash
# Runs the test suites of third-party etcd clients, each against a new cluster of one node.
#
#   scripts/check-clients.sh PROGRAM [SUITE...]
#
# PROGRAM is the `mainstay` binary. By default, both suites run:
#
#   etcd3     the client for Node.js, over gRPC with TLS; needs python3
#   etcd3gw   the client for Python, over the JSON gateway; needs Python 3.11 or later
#
# The suites come from the clients' published packages, which are installed once below the target
# directory. Each node listens on free loopback ports. A suite fails if a test fails, if no test
# runs, or if it takes longer than SUITE_SECONDS (600 by default). The last line of output is a
# summary, or says why a suite could not start.

set -euo pipefail

SUITES=(etcd3 etcd3gw)

reject() { # MESSAGE
  echo "$1" >&2
  exit 2
}

(($#)) || reject "usage: $0 PROGRAM [SUITE...]"
[[ -f $1 && -x $1 ]] || reject "$1 is not an executable file"
mainstay=$(realpath "$1")
shift
(($#)) || set -- "${SUITES[@]}"
for suite; do
  [[ " ${SUITES[*]} " == *" $suite "* && $suite != *" "* ]] ||
    reject "unknown suite $suite; there are: ${SUITES[*]}"
done
limit=${SUITE_SECONDS:-600}
[[ $limit =~ ^[1-9][0-9]*$ ]] || reject "SUITE_SECONDS must be a positive number, not $limit"

cd "$(dirname "$0")/.."
# shellcheck source=scripts/measuring.sh
source scripts/measuring.sh

programs=$(scripts/install-test-tools.sh "$@")
tools=$(dirname "$programs")
PATH=$programs:$PATH
# Nodes and suites do not inherit the environment, which may name a proxy or a real cluster.
isolated=(env --ignore-environment "PATH=$PATH")

# ---- a node and a run ---------------------------------------------------------------------------

# Sets `dev` and `node` to the process ids of `mainstay dev` and of its node, and `address`.
start_node() { # [--tls]
  local cluster=$directory/cluster
  daemon "$work/$suite.log" "${isolated[@]}" "$mainstay" dev --nodes 1 --base-port 0 \
    --data-dir "$cluster" "$@"
  dev=$!
  patience=60 wait_for grep ' is up ' "$work/$suite.log"
  address=$(sed -n 's|.*"client_url": "https\?://\(.*\)".*|\1|p' "$cluster/dev.json")
  node=$(sed -n '/"pid"/{s/[^0-9]//gp;q}' "$cluster/dev.json")
}

# Prints the output of the tests, keeps it in tests.log, and stops the node. Sets `problem` unless
# the tests succeeded in time and the node outlived them.
run_tests() { # [VARIABLE=VALUE...] COMMAND...
  local tests deadline=$((SECONDS + limit))
  background "${isolated[@]}" "$@" &>"$directory/tests.log"
  tests=$!
  while is_alive "$tests" && ((SECONDS < deadline)); do sleep 0.2; done
  if is_alive "$tests"; then
    problem="timed out after $limit s"
  else
    wait "$tests" || problem="the suite exited with code $?"
  fi
  end_process "$tests"
  is_alive "$node" || problem="the node exited during the tests"
  end_process "$dev"
  cat "$directory/tests.log"
}

count() { # PATTERN: the number that its group matches last in the output of the tests, or 0
  sed -nE "s/$1/\1/p" "$directory/tests.log" | tail -n 1 | grep . || echo 0
}

# ---- the suites ---------------------------------------------------------------------------------
# Each sets `version`, and the numbers of tests `passed`, `failed` and `skipped`.

reserve_closed_port() { # FILE: gets the number of a port that is bound but refuses connections
  daemon "$work/closed-port.log" python3 -c '
import pathlib, signal, socket, sys
reserved = socket.socket()
reserved.bind(("127.0.0.1", 0))
pathlib.Path(sys.argv[1]).write_text(str(reserved.getsockname()[1]))
signal.pause()' "$1"
  wait_for test -s "$1"
}

replace() { # OLD NEW FILE...: each file must contain OLD
  local file text
  for file in "${@:3}"; do
    text=$(<"$file")
    [[ $text == *"$1"* ]] || fail "${file##*/} does not contain $1"
    printf '%s\n' "${text//"$1"/"$2"}" >"$file"
  done
}

suite_etcd3() {
  local modules=$tools/etcd3/node_modules sources=$directory/src/test
  local tls=$directory/cluster/tls
  version=$(npm pkg get version --prefix "$modules/etcd3" | tr -d '"')

  # The compiled tests expect the layout of the client's repository, with src/ beside proto/.
  cp -R "$modules"/etcd3/{lib/src,proto} "$directory"
  ln -s "$modules" "$directory/node_modules"
  # The tests take port 1 for a host that is down, and would send requests to whatever listens there.
  reserve_closed_port "$directory/closed-port"
  replace "'127.0.0.1:1'" "'127.0.0.1:$(<"$directory/closed-port")'" \
    "$sources"/{connection-pool,lease}.test.js
  # One lease test pauses the suite's proxy, which then discards what the server sends. If the pause
  # ends between the HEADERS and DATA frames of a response, the client gets invalid HTTP/2 and the
  # test hangs. Make the proxy hold the bytes back instead, and forward them with the next ones.
  replace "serverCnx.on('data', (data) => {" \
    "const held = []; serverCnx.on('data', (data) => { held.push(data);" "$sources/util.js"
  replace "clientCnx.write(data)" "clientCnx.write(Buffer.concat(held.splice(0)))" "$sources/util.js"
  # The gRPC library sends the node's IP address as the TLS server name, which Node.js rejects.
  replace 'const tls = require("tls");' 'const tls = require("tls"), connect = tls.connect;
    tls.connect = (to, ...rest) => connect(to.servername ? { ...to, servername: "localhost" } : to, ...rest);' \
    "$sources/util.js"

  start_node --tls
  # The package lacks the certificates that its tests read. The suite's proxy presents that of the node.
  install -D "$tls/ca.crt" "$sources/certs/certs/ca.crt"
  install -D "$tls/node.crt" "$sources/certs/certs/etcd0.localhost.crt"
  install -D "$tls/node.key" "$sources/certs/private/etcd0.localhost.key"
  # The suite itself skips two tests of watches, against every server.
  run_tests ETCD_ADDR="$address" node "$modules/mocha/bin/mocha.js" --no-config --no-package \
    --no-color --exit --timeout 30s --require "$sources/_setup.js" "$sources"/*.test.js
  passed=$(count '^  ([0-9]+) passing.*')
  failed=$(count '^  ([0-9]+) failing$')
  skipped=$(count '^  ([0-9]+) pending$')
}

suite_etcd3gw() {
  version=$("$tools/etcd3gw/bin/pip" show etcd3gw | sed -n 's/^Version: //p')
  start_node
  run_tests TOOZ_TEST_HTTP_URL="http://$address" TOOZ_TEST_ETCD_PORT="${address##*:}" \
    "$tools/etcd3gw/bin/python" -I -m unittest discover --verbose --buffer etcd3gw.tests
  failed=$(($(count '^FAILED \(failures=([0-9]+).*') + $(count '^FAILED .*errors=([0-9]+).*')))
  skipped=$(count '^[A-Z]+ \(.*skipped=([0-9]+).*')
  passed=$(($(count '^Ran ([0-9]+) tests? in .*') - failed - skipped))
  # If the suite cannot reach the node, it skips the tests that need one and passes with the others.
  ((skipped == 0)) || problem=${problem:-"the suite did not reach the node"}
}

summary="" status=0
for suite; do
  echo "==> $suite"
  directory=$(mktemp -d "$work/$suite.XXXX") problem=""
  "suite_$suite"
  ((passed + failed > 0)) || problem=${problem:-"no test ran"}
  ((failed == 0)) || problem=${problem:-"the suite reported failures"}
  summary+="${summary:+; }$suite $version: $passed tests passed"
  ((failed == 0)) || summary+=", $failed failed"
  ((skipped == 0)) || summary+=", $skipped skipped"
  if [[ -n $problem ]]; then
    echo "==> the end of the node's log"
    tail -n 20 "$directory/cluster/n1.log"
    summary+=" (FAILED: $problem)" status=1
  fi
done
echo "$summary"
((status == 0))
