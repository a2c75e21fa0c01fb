# Measures how long an empty node takes to join a cluster with data and ongoing writes, and how much
# this slows the writes down.
#
#   scripts/bench.sh join [--mebibytes N] [--value-size BYTES] [--rate PER-SECOND]
#                         [--binary MAINSTAY] [--keep-logs DIRECTORY]
#
# Three real nodes on loopback, with default flags and data in a temporary directory, store 1,024 MiB
# in values of 64 KiB (defaults) and take a snapshot. Then clients write at a fixed rate (default:
# 500 per second), first for ten seconds without other load, then while a fourth node joins through
# a follower. The output has the p99 of the writes before and during the join, and the time from the
# start of the process until the learner has applied everything committed before, and until it is a
# voter.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

mebibytes=1024 value_size=65536 rate=500
read_options "$@"
use_ports 26890

is_voter() { [[ "$("$mainstay" member list | grep -w ^m3)" == *follower* ]]; }
puts=(--mode put --clients 16 --rate "$rate" --keys 10000 --value-size 256)

start_cluster
keys=$((mebibytes * 1048576 / value_size))
bench --mode put --preload --keys "$keys" --value-size "$value_size" --seconds 0 >/dev/null
curl -s -X POST "$(mainstay_url "$(mainstay_leader)" /v1/snapshot)" >/dev/null
before="$(bench "${puts[@]}" --seconds 10 | field p99)"

start_load "${puts[@]}" --seconds 40
sleep 2
leader="$(mainstay_leader)"
index="$(applied_index "$leader")"
began="$(now_ms)"
serve 3 "$work" --join "$(mainstay_url $(((leader + 1) % 3)) "")"
wait_for has_applied 3 "$index"
caught_up=$(($(now_ms) - began))
wait_for is_voter
voter=$(($(now_ms) - began))
await_load

echo "data: $mebibytes MiB in $keys keys; load: $rate writes/s"
echo "p99 of writes before: $before ms; while the node joined: $(result p99) ms"
echo "the learner held everything after $caught_up ms; it had a vote after $voter ms"
