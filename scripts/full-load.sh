#!/usr/bin/env bash
# Runs three real nodes under full load on two cores, and demands that there is no election.
#
#   scripts/full-load.sh [--seconds N] [--binary MAINSTAY] [--keep-logs DIRECTORY]
#
# 256 clients write values of 256 B without a pause; load and nodes share two cores. Old revisions
# are compacted every five seconds, so that the store does not grow. The script prints a line for
# each minute and the result at the end. The exit code is 1 if there was an election or no write
# succeeded. The default duration is an hour.

# shellcheck source=scripts/measuring.sh
source "$(dirname "$0")/measuring.sh"
seconds=3600
read_options "$@"
use_ports 26790
build_mainstay

# Limits nodes and load to two cores on larger machines.
if (($(nproc) > 2)); then taskset -cp 0,1 $$ >/dev/null; fi

leadership() { # prints "TERM LEADER", or nothing if the leader is unknown
  "$mainstay" status 2>/dev/null | sed -n 's/^cluster .* term \([0-9]*\) .* leader \(.*\)$/\1 \2/p'
}

start_cluster
sleep 3 # the first election may take several terms
before="$(leadership)"
[[ -n "$before" ]] || fail "the nodes report no leader"
began=$SECONDS
echo "term and leader: $before; $seconds s of full load, $(nproc) cores"
# A single load for the whole duration, so that there is no pause between the minutes.
start_load --mode put --clients 256 --value-size 256 --keys 100000 --seconds "$seconds"

minute=1
last_revision="$(mainstay_revision)"
while is_alive "$load"; do
  sleep 5
  compact
  if ((SECONDS - began >= minute * 60)); then
    revision="$(mainstay_revision)"
    printf 'minute %3d: term and leader %s, revision %s (%s in this minute), largest node %s MiB\n' \
      $((minute++)) "$(leadership)" "$revision" $((${revision:-0} - ${last_revision:-0})) \
      "$(mainstay_resident_mib)"
    last_revision="$revision"
  fi
done
await_load

for _ in $(seq 50); do
  after="$(leadership)"
  [[ -z "$after" ]] || break
  sleep 0.2
done
written="$(result operations)"
echo "written $written at $(result throughput)/s, p99 $(result p99) ms, failed $(result failed)"
if [[ "$before" != "$after" ]]; then
  "$mainstay" detector --limit 20 | grep '^election' || true
  fail "FAILED: term and leader were $before and are $after"
fi
((written > 0)) || fail "FAILED: nothing was written"
echo "no election in $((SECONDS - began)) s"
