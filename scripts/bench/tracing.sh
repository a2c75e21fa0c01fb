# Measures what tracing costs: the rate of puts with tracing off, and with a share of them traced.
#
#   scripts/bench.sh tracing [--percent N] [--rounds N] [--seconds N] [--clients N] [--binary MAINSTAY]
#
# Each measurement has a new cluster of three nodes on loopback, and the order alternates. The
# collector, a few lines of Python, only counts spans.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

percent=1 rounds=7 seconds=5 clients=256
read_options "$@"
use_ports 25840
unset MAINSTAY_TRACE_URL MAINSTAY_TRACE_PERCENT

# It prints the number of spans of each request.
collector='
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

class Collector(BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.rfile.read(int(self.headers["content-length"])).count(b"\"spanId\""))
        self.send_response_only(200)
        self.end_headers()

HTTPServer(("127.0.0.1", int(sys.argv[1])), Collector).serve_forever()
'

measure_puts() { # off|on
  if [[ "$1" == on ]]; then
    MAINSTAY_TRACE_URL="$(mainstay_url 3 "")" MAINSTAY_TRACE_PERCENT="$percent" start_cluster
  else
    start_cluster
  fi
  measure "$1" bench --mode put --keys 10000 --clients "$clients" --seconds "$seconds" --warm-up 0s
  remove_cluster
}

daemon "$work/spans" python3 -u -c "$collector" "$(mainstay_port 3)"
in_turns "$rounds" measure_puts off on
spans="$(awk '{ n += $1 } END { print n + 0 }' "$work/spans")"
((spans > 0)) || fail "the collector got no span, so nothing was measured"
for kind in off on; do
  printf 'tracing %s: %.0f puts a second (%.0f to %.0f), %.1f us of the nodes each\n' "$kind" \
    "$(of "$kind.throughput")" "$(sort -g "$work/$kind.throughput" | sed -n 1p)" \
    "$(of "$kind.throughput" worst)" "$(of "$kind.cpu")"
done
printf 'at %s %%: %s %% of the rate without tracing (median of the rounds), %s spans exported\n' \
  "$percent" "$(calculate "100 * $(median_ratio {on,off}.throughput)" 1)" "$spans"
