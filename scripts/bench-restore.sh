#!/usr/bin/env bash
# Measures the time and the memory of a restore from an archive in a local folder.
#
#   scripts/bench-restore.sh [--keys N] [--value-size BYTES] [--seconds N] [--binary MAINSTAY]
#
# One node is filled (default: 1 GiB of values of 256 bytes), archives a base, and then takes single
# puts for some seconds. The memory of the restore is compared with the peak of a node that starts on
# the restored folder. It needs jq and GNU time, and ends every process that it starts, by process id.

set -euo pipefail

keys=4194304
value_size=256
seconds=15
mainstay=""

usage() {
  sed -n '2,/^$/s/^# \{0,1\}//p' "$0" >&2
  exit 2
}

while (($#)); do
  case "$1" in
    --keys) keys="${2:?--keys needs a number}"; shift 2 ;;
    --value-size) value_size="${2:?--value-size needs a number}"; shift 2 ;;
    --seconds) seconds="${2:?--seconds needs a number}"; shift 2 ;;
    --binary) mainstay="$(realpath "${2:?--binary needs a file}")"; shift 2 ;;
    *) usage ;;
  esac
done

cd "$(dirname "$0")/.."
# shellcheck source=scripts/measuring.sh
source scripts/measuring.sh
trap clean_up EXIT
trap 'exit 130' INT TERM
MAINSTAY_PORT="${MAINSTAY_PORT:-25890}"
build_mainstay

export MAINSTAY_ENDPOINTS="127.0.0.1:$MAINSTAY_PORT"
peer="127.0.0.1:$((MAINSTAY_PORT + 1))"

serve() { # OPTION...
  "$mainstay" serve --name m0 --client-addr "$MAINSTAY_ENDPOINTS" --peer-addr "$peer" "$@" \
    >>"$work/m0.log" 2>&1 &
  node=$!
  running[$node]=1
  disown "$node"
  wait_for "$mainstay" health
}

bench() { "$mainstay" bench --keys "$keys" --value-size "$value_size" "$@" >/dev/null; }
ask() { curl -sf "http://$MAINSTAY_ENDPOINTS/v1/$1" | jq -er "$2"; }

serve --data-dir "$work/old" --bootstrap "m0=$peer" --archive "$work/archive" --quota-bytes $((8 << 30))
bench --preload --seconds 0
"$mainstay" backup now --timeout 60s >/dev/null
bench --clients 256 --seconds "$seconds"
wait_for ask backup "(.newest.revision | tonumber) >= $(ask cluster .revision)"
entries="$(ask backup '(.newest.log_index | tonumber) - (.newest_base.log_index | tonumber)')"
end_process "$node" KILL
rm -r "$work/old"

command time --format '%e %M' --output "$work/time" \
  "$mainstay" restore --from "$work/archive" --into "$work/m0" --yes >/dev/null
read -r took peak_kib <"$work/time"
serve --data-dir "$work/m0"
state_kib="$(awk '/VmHWM/ { print $2 }' "/proc/$node/status")"
echo "$(ask node .store.keys) keys with $value_size bytes, $entries entries behind the base: restored in $took s"
echo "memory: $((peak_kib / 1024)) MiB for the restore, $((state_kib / 1024)) MiB for a node with that state"
