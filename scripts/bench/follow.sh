# Measures a live move from etcd: the lag of `import-etcd --follow` and the pause at the switch.
#
#   scripts/bench.sh follow [--binary MAINSTAY] [--etcd FILE] [--seconds N] [--rate N] [--keys N]
#                           [--keep-logs DIRECTORY]
#
# One etcd (default: the one in the path) and three real nodes run on loopback. etcd has KEYS keys
# (default: 50000) of 1 KiB and takes RATE writes a second (default: 1000). The lag is the upper bound
# that the follower reports, over SECONDS (default: 15). Then `--switch` runs under the same
# load; the pause lasts from the fence until the new cluster takes writes.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

etcd="$(command -v etcd || true)" seconds=15 rate=1000 keys=50000
read_options "$@"
[[ -x "$etcd" ]] || fail "There is no etcd; scripts/install-test-tools.sh installs one."
use_ports 25990

source_address="127.0.0.1:$(mainstay_port 3)"
load_options=(--api etcd --endpoints "$source_address" --keys "$keys" --value-size 1024)
source_revision() { curl -s "http://$source_address/v3/kv/range" -d '{"key":"AA=="}' | field revision; }
has_caught_up() { (($(grep -c '"lag_ms":[0-9]' "$work/follow.json") >= 2)); } # the first is of the backlog

start_cluster
serve_etcd 3 "$work" "$(founder 3)"
wait_for curl -sf "http://$source_address/health"
bench "${load_options[@]}" --preload --warm-up 0s --seconds 1 --rate "$rate" >/dev/null

start_load "${load_options[@]}" --rate "$rate" --seconds $((seconds + 45))
background "$mainstay" import-etcd --from "$source_address" --follow --output json \
  >"$work/follow.json" 2>"$work/follow.log"
wait_for has_caught_up
skipped="$(wc -l <"$work/follow.json")" first="$(source_revision)"
sleep "$seconds"
written=$(($(source_revision) - first))
tail -n "+$((skipped + 1))" "$work/follow.json" | field lag_ms >"$work/lags"

"$mainstay" import-etcd --from "$source_address" --switch --output json \
  >"$work/switch.json" 2>"$work/switch.log" || fail "$(<"$work/switch.log")"
began="$(now_ms)"
"$mainstay" put moved yes >/dev/null
first_write_ms=$(($(now_ms) - began))

machine
echo "$((written / seconds)) writes a second to $(field keys <"$work/switch.json") keys"
echo "largest lag of each second: median $(of lags) ms, worst $(of lags worst) ms"
echo "pause at the switch: $(field pause_ms <"$work/switch.json") ms, and $first_write_ms ms for the first write"
