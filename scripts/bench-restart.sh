#!/usr/bin/env bash
# Measures how long a killed node takes to serve again, after more and more small transactions.
#
#   scripts/bench-restart.sh [MAINSTAY]
#
# One node is killed every 8 s of load until it has applied three million, so the log that it replays
# has many lengths. Without MAINSTAY the dist profile is built first. The script ends every process
# that it starts, by process id.

set -euo pipefail

mainstay="${1:+$(realpath "$1")}"
cd "$(dirname "$0")/.."
# shellcheck source=scripts/measuring.sh
source scripts/measuring.sh
trap clean_up EXIT
trap 'exit 130' INT TERM
MAINSTAY_PORT="${MAINSTAY_PORT:-25690}"
export MAINSTAY_ENDPOINTS="127.0.0.1:$MAINSTAY_PORT"
peer="127.0.0.1:$((MAINSTAY_PORT + 1))"

serve() {
  "$mainstay" serve --name m0 --data-dir "$work/m0" --client-addr "$MAINSTAY_ENDPOINTS" \
    --peer-addr "$peer" --bootstrap "m0=$peer" >>"$work/m0.log" 2>&1 &
  node=$!
  running[$node]=1
  disown "$node"
  "$mainstay" bench --mode first-write >"$work/start.json"
}

build_mainstay
serve
applied=0
while ((applied < 3000000)); do
  json="$("$mainstay" bench --mode cas --keys 100000 --value-size 8 --clients 512 --warm-up 0s \
    --seconds 8 --output json 2>"$work/bench.log")"
  applied=$((applied + $(field operations <<<"$json")))
  end_process "$node" KILL
  serve
  printf 'after %d transactions: first write %.0f ms after the start\n' "$applied" \
    "$(field first_write_ms <"$work/start.json")"
done
