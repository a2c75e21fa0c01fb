# Measures the effect of a rolling restart of all nodes on programs that use the Rust client.
#
#   scripts/bench.sh rolling-restart [--rounds N] [--rate PER-SECOND] [--binary MAINSTAY] [--keep-logs DIRECTORY]
#
# Three real nodes run on loopback with default flags and data in a temporary directory. The client
# writes new keys at a fixed rate (default: 500 per second) through 16 sessions, while each node is
# stopped (SIGTERM) and restarted in turn, starting with the leader, --rounds times. Then every
# acknowledged write is verified. The output has the failed requests, lost writes, writes that took
# effect twice, and latencies measured from the time at which a request was due.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

rounds=3 rate=500
read_options "$@"
use_ports 25890

start_cluster
sleep 1
# The load runs until the restarts are complete, and then prints its report.
start_load --mode checked --clients 16 --rate "$rate" --seconds 86400
sleep 3

for round in $(seq "$rounds"); do
  first="$(mainstay_leader)"
  for step in 0 1 2; do
    node=$(((first + step) % 3)) began="$(now_ms)"
    end_process "${mainstay_pids[$node]}"
    stopped="$(now_ms)"
    start_founder "$node"
    await_health
    sleep 1 # until the node has received the writes that it missed
    printf '  round %d: m%d stopped in %4d ms, back after %4d ms\n' "$round" "$node" \
      $((stopped - began)) $(($(now_ms) - began)) >&2
  done
done
kill -INT "$load"
await_load

printf '\n%s; %s rolling restarts of three nodes under %s writes/s\n' "$(machine)" "$rounds" "$rate"
row() { printf '%-44s %12s   %s\n' "$1" "$(result "$2")" "$3"; }
printf '%-44s %12s   %s\n' "" measured wanted
row "requests" operations ""
row "failed requests" failed 0
row "acknowledged writes that are lost" lost 0
row "writes that took effect twice" took_effect_twice 0
row "p50 of a write, ms" p50 ""
row "p99 of a write, ms" p99 "< 500"
row "p99.9 of a write, ms" p99_9 ""
row "longest write, ms" max ""
sed -n 's/.*"errors":{\([^}]\+\)}.*/failures: \1/p' "$work/load.json"
