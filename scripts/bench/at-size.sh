# Measures the effects of a large store: how much snapshots, compaction and long reads delay writes,
# and how long a node takes to restart.
#
#   scripts/bench.sh at-size [--keys N] [--value-size BYTES] [--seconds N] [--binary MAINSTAY]
#
# Three nodes on loopback, with data in a temporary directory, store the keys (default: 1,000,000 of
# 16 B). Then 1,000 puts per second are sent at a fixed rate: first without any other load, then
# while every node repeatedly takes snapshots, old revisions are compacted and all keys are read.
# Finally each node is killed and restarted.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

keys=1000000 value_size=16 seconds=20
read_options "$@"
use_ports 26890

row() { # TITLE: measures 1,000 puts per second
  bench --mode put --clients 64 --rate 1000 --seconds "$seconds" --keys "$keys" \
    --value-size "$value_size" >"$work/load.json"
  printf '%-44s %9.1f %9.1f %9.1f %9.1f %8s\n' "$1" "$(result p50)" "$(result p99)" \
    "$(result p99_9)" "$(result max)" "$(result failed)"
}

maintain() { # until the file $work/done exists
  until [[ -e "$work/done" ]]; do
    for n in 0 1 2; do
      curl -s -o /dev/null -w '%{http_code}\n' -X POST "$(mainstay_url "$n" /v1/snapshot)" \
        >>"$work/snapshots" &
    done
    "$mainstay" compact "$(mainstay_revision)" >/dev/null
    "$mainstay" get --prefix bench/ | wc -l >>"$work/read"
    wait
  done
}

start_cluster
began="$(now_ms)"
bench --warm-up 0s --mode put --seconds 0 --preload --keys "$keys" --value-size "$value_size" >/dev/null
echo "$keys keys of $value_size B were written in $(($(now_ms) - began)) ms; the largest node takes" \
  "$(mainstay_resident_mib) MiB" >&2

printf '\n%s, %s keys of %s B\n' "$("$mainstay" --version)" "$keys" "$value_size"
printf '%-44s %9s %9s %9s %9s %8s\n' "1,000 puts a second, ms" p50 p99 p99.9 worst failed
row "nothing else going on"
background maintain
maintenance=$!
row "snapshots, compaction, all keys read"
touch "$work/done"
await_process "$maintenance"
echo "  meanwhile: $(wc -l <"$work/read") compactions and reads of all keys," \
  "$(grep -c 200 "$work/snapshots" || true) snapshots"
for n in 0 1 2; do
  end_process "${mainstay_pids[$n]}" KILL
  began="$(now_ms)"
  start_founder "$n"
  poll=0.02 wait_for curl -sf "$(mainstay_url "$n" /readyz)"
  echo "m$n killed and started: ready after $(($(now_ms) - began)) ms"
done
echo "the largest node takes $(mainstay_resident_mib) MiB"
