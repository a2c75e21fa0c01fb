# Measures the time and the memory of a restore from an archive in a local directory.
#
#   scripts/bench.sh restore [--keys N] [--value-size BYTES] [--seconds N] [--binary MAINSTAY]
#
# One node is filled (default: 1 GiB of values of 256 bytes), archives a base, and then takes single
# puts for some seconds. The memory of the restore is compared with the peak of a node that starts on
# the restored directory. It needs jq and GNU time.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

keys=4194304 value_size=256 seconds=15
read_options "$@"
use_ports 25890 1
build_mainstay

puts() { bench --keys "$keys" --value-size "$value_size" "$@" >/dev/null; }
query() { curl -sf "$(mainstay_url 0 "/v1/$1")" | jq -er "$2"; } # ROUTE FILTER

serve 0 "$work" --bootstrap "$(founder 0)" --archive "$work/archive" --quota-bytes $((8 << 30))
wait_for "$mainstay" health
puts --preload --seconds 0
"$mainstay" backup now --timeout 60s >/dev/null
puts --clients 256 --seconds "$seconds"
wait_for query backup "(.newest.revision | tonumber) >= $(query cluster .revision)"
entries="$(query backup '(.newest.log_index | tonumber) - (.newest_base.log_index | tonumber)')"
remove_cluster

command time --format '%e %M' --output "$work/time" \
  "$mainstay" restore --from "$work/archive" --into "$work/m0" --yes >/dev/null
read -r took peak_kib <"$work/time"
serve 0 "$work"
wait_for "$mainstay" health
state_mib="$(memory_mib VmHWM "${mainstay_pids[0]}")"
echo "$(query node .store.keys) keys with $value_size bytes, $entries entries behind the base: restored in $took s"
echo "memory: $((peak_kib / 1024)) MiB for the restore, $state_mib MiB for a node with that state"
