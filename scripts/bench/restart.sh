# Measures how long a killed node takes to serve again, after more and more small transactions.
#
#   scripts/bench.sh restart [MAINSTAY]
#
# One node is killed every 8 s of load until it has applied three million, so the log that it replays
# has many lengths.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

operands=mainstay read_options "$@"
use_ports 25690 1
build_mainstay

start() {
  serve 0 "$work" --bootstrap "$(founder 0)"
  first_write_ms="$(bench --mode first-write | field first_write_ms)"
}

start
applied=0
while ((applied < 3000000)); do
  bench --mode cas --keys 100000 --value-size 8 --clients 512 --warm-up 0s --seconds 8 >"$work/load.json"
  applied=$((applied + $(result operations)))
  end_process "${mainstay_pids[0]}" KILL
  start
  printf 'after %d transactions: first write %.0f ms after the start\n' "$applied" "$first_write_ms"
done
