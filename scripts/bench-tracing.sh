#!/usr/bin/env bash
# Measures what tracing costs: the rate of puts with tracing off, and with a share of them traced.
#
#   scripts/bench-tracing.sh [--percent N] [--rounds N] [--seconds N] [--clients N] [--binary MAINSTAY]
#
# Each measurement has a new cluster of three nodes on loopback, and the order alternates. The
# collector, a few lines of Python, only counts spans. Without --binary the dist profile is built
# first. The script ends every process that it starts, by process id.

set -euo pipefail

percent=1
rounds=7
seconds=5
clients=256
mainstay=""

usage() {
  sed -n '2,8s/^# \{0,1\}//p' "$0" >&2
  exit 2
}

while (($#)); do
  case "$1" in
    --percent) percent="${2:?--percent needs a number}"; shift 2 ;;
    --rounds) rounds="${2:?--rounds needs a number}"; shift 2 ;;
    --seconds) seconds="${2:?--seconds needs a number}"; shift 2 ;;
    --clients) clients="${2:?--clients needs a number}"; shift 2 ;;
    --binary) mainstay="$(realpath "${2:?--binary needs a file}")"; shift 2 ;;
    *) usage ;;
  esac
done

cd "$(dirname "$0")/.."
# shellcheck source=scripts/measuring.sh
source scripts/measuring.sh
trap clean_up EXIT
trap 'exit 130' INT TERM
MAINSTAY_PORT="${MAINSTAY_PORT:-25840}"
collector_port="$(mainstay_port 3)"
unset MAINSTAY_TRACE_URL MAINSTAY_TRACE_PERCENT

start_collector() { # writes the number of spans of each request
  python3 -u - "$collector_port" >"$work/spans" <<'PYTHON' &
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

class Collector(BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.rfile.read(int(self.headers["content-length"])).count(b'"spanId"'))
        self.send_response_only(200)
        self.end_headers()

HTTPServer(("127.0.0.1", int(sys.argv[1])), Collector).serve_forever()
PYTHON
  running[$!]=1
  disown "$!"
}

start_cluster() { # off|on
  local n
  if [[ "$1" == on ]]; then
    local -x MAINSTAY_TRACE_URL="http://127.0.0.1:$collector_port" MAINSTAY_TRACE_PERCENT="$percent"
  fi
  for n in 0 1 2; do start_mainstay_node "$n" "$work"; done
  for _ in $(seq 300); do
    if "$mainstay" health --endpoints "$(mainstay_endpoints)" >/dev/null 2>&1; then return; fi
    sleep 0.1
  done
  cat "$work"/m?.log >&2
  exit 1
}

ticks() { # of processor time of all nodes, 100 a second
  local pid
  for pid in "${mainstay_pids[@]}"; do cat "/proc/$pid/stat"; done | awk '{ n += $14 + $15 } END { print n }'
}

measure() { # off|on
  local before json pid
  start_cluster "$1"
  before="$(ticks)"
  json="$("$mainstay" bench --mode put --keys 10000 --clients "$clients" --seconds "$seconds" \
    --warm-up 0s --endpoints "$(mainstay_endpoints)" --output json 2>"$work/bench.log")" ||
    { cat "$work/bench.log" >&2; exit 1; }
  field throughput <<<"$json" >>"$work/$1.rate"
  awk -v ticks="$(($(ticks) - before))" -v count="$(field operations <<<"$json")" \
    'BEGIN { print ticks * 10000 / count }' >>"$work/$1.cpu"
  for pid in "${mainstay_pids[@]}"; do end_process "$pid" KILL; done
  rm -rf "$work"/m[012]
}

build_mainstay
start_collector
for round in $(seq "$rounds"); do
  if ((round % 2)); then measure off; measure on; else measure on; measure off; fi
done
spans="$(awk '{ n += $1 } END { print n + 0 }' "$work/spans")"
((spans > 0)) || { echo "the collector got no span, so nothing was measured" >&2; exit 1; }
for kind in off on; do
  printf 'tracing %s: %.0f puts a second (%.0f to %.0f), %.1f us of the nodes each\n' "$kind" \
    "$(median <"$work/$kind.rate")" "$(sort -g "$work/$kind.rate" | sed -n 1p)" \
    "$(worst <"$work/$kind.rate")" "$(median <"$work/$kind.cpu")"
done
printf 'at %s %%: %.1f %% of the rate without tracing (median of the rounds), %s spans exported\n' \
  "$percent" "$(median_ratio "$work"/{on,off}.rate | awk '{ print $1 * 100 }')" "$spans"
