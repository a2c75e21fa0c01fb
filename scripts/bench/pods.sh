# Updates Kubernetes' pods for long, beside etcd: disk space, bytes written, and the tail at size.
#
#   scripts/bench.sh pods ETCD_BINARY [--only SECTIONS] [--sides SIDES] [--rate N] [--gib N]
#                         [--seconds N] [--binary MAINSTAY] [--earlier MAINSTAY] [--keep-logs DIRECTORY]
#
# SECTIONS are words of "disk random tail" (default: all); SIDES are words of "etcd mainstay".
#   disk    One member has 245 MiB of pods, and overwrites 1.1 GiB at 1,000 updates a second,
#           beside frequent compactions. Its data files are value files and snapshots, or etcd's
#           database; logs do not count.
#   random  The same with random bytes, as when the API server encrypts.
#   tail    Three members with 4 GiB each take 2,000 updates a second for 600 s, beside lists, a
#           watch, and a compaction every minute. etcd keeps its log in memory; for three members to
#           fit into 24 GiB, it gets kubeadm's snapshot count and a soft limit of 1.5 times the store
#           (at least 6 GiB).
# Otherwise both have default flags, except for the quota. The data is in $TMPDIR, which must be on a disk.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

only="disk random tail" sides="etcd mainstay" rate="" gib=4 seconds=600 etcd="" earlier=""
operands=etcd read_options "$@"
[[ -x "$etcd" ]] || usage
use_ports 27890
patience=600
sides+="${earlier:+ earlier}"
export ETCD_QUOTA_BACKEND_BYTES=$((32 << 30)) MAINSTAY_QUOTA_BYTES=$((32 << 30))

pods() { bench --api etcd --mode kubernetes --timeout 30s "$@"; }
report() { printf '%-9s %-44s %s\n' "$side" "$1" "$2"; }
mean() { awk '{ sum += $1 } END { printf "%.0f\n", sum / NR }'; }

data_mib() {
  find "$work/m0" \( -name 'values-*' -o -name 'snapshot-*' -o -path '*/snap/db' \) -printf '%s\n' 2>/dev/null |
    awk '{ sum += $1 } END { printf "%.0f\n", sum / 2^20 }'
}

store_mib() {
  calculate "$(curl -s -d '{}' "$(mainstay_url 0 /v3/maintenance/status)" | field dbSizeInUse) / 2^20"
}

overwrite() { # OPTION...
  local rate="${rate:-1000}"
  local keys=20500 duration=$((90000 / rate)) side written name
  use_ports "$MAINSTAY_PORT" 1
  for side in $sides; do
    start_founders "$side"
    bench --api etcd --mode first-write >/dev/null
    pods --preload --keys "$keys" --seconds 0 "$@" >/dev/null
    written="$(written_bytes "${mainstay_pids[0]}")"
    start_load --api etcd --mode kubernetes --timeout 30s --keys "$keys" --clients 128 --warm-up 0s \
      --rate "$rate" --seconds "$duration" --compact-every "$((5000000 / rate))ms" "$@"
    rm -f "$work/data" "$work/store"
    sleep $((duration / 2))
    while is_alive "$load"; do
      data_mib >>"$work/data" || true
      store_mib >>"$work/store"
      sleep 0.5
    done
    await_load
    report "updates a second; failed" "$(calculate "$(result throughput)"); $(result failed)"
    for name in store data; do report "  $name, MiB: mean; most" "$(of "$name" mean); $(of "$name" worst)"; done
    report "  bytes written for each byte put" \
      "$(calculate "($(written_bytes "${mainstay_pids[0]}") - $written) / $(result operations) / 12500" 2)"
    remove_cluster
  done
}

section_disk() { echo "pods"; overwrite; }
section_random() { echo "random values"; overwrite --incompressible; }

section_tail() {
  local rate="${rate:-2000}" keys side
  use_ports "$MAINSTAY_PORT" 3
  keys="$(calculate "$gib * 2^30 / 12500")"
  local -x ETCD_SNAPSHOT_COUNT=10000 GOMEMLIMIT
  GOMEMLIMIT="$(calculate "($gib < 4 ? 4 : $gib) * 1536")MiB"
  echo "three members with $gib GiB each"
  for side in $sides; do
    start_founders "$side"
    bench --api etcd --mode first-write >/dev/null
    pods --preload --keys "$keys" --seconds 0 >/dev/null
    measure "$side" pods --keys "$keys" --clients 128 --rate "$rate" --seconds "$seconds" --compact-every 60s
    report "updates a second, of $rate; failed" "$(calculate "$(result throughput)"); $(result failed)"
    report "  p50, p99 (wanted: < 25), worst, ms" "$(result p50), $(result p99), $(result max)"
    report "  CPU µs for an update: members; load" \
      "$(of "$side.cpu"); $(calculate "$(result cpu_seconds_per_100000) * 10")"
    report "  compactions; missing events" "$(result compactions); $(result missing)"
    remove_cluster
  done
}

prepare() {
  build_mainstay
  "$etcd" --version | sed -n 1p
  machine
}

run_sections "$only" prepare
