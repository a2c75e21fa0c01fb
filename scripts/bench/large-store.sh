# Measures stores that are larger than the memory of their nodes, filled with Kubernetes' pods.
#
#   scripts/bench.sh large-store [--only SECTIONS] [--binary MAINSTAY] [--keep-logs DIRECTORY]
#                                [--cluster-gib N] [--cluster-limit-mib N] [--rate N] [--seconds N]
#                                [--single-gib N] [--single-limit-mib N] [--put-seconds N]
#                                [--incompressible]
#
# SECTIONS are words of "cluster single recovery" (default: all). Sizes may have decimals.
#   cluster  Three nodes store 4 GiB each under a limit of 1,024 MiB each. For 60 s they take 2,000
#            updates a second beside lists, a watch, snapshots and compactions. Then a fourth joins.
#   single   One node under a limit of 2,048 MiB is filled to 16 GiB. Puts of 10 kB are measured for
#            5 s at a tenth of that and at the end. Then it is killed.
#   recovery One node with the size and the limit of a cluster's node archives a base and runs a
#            drill. Then a standby is filled, and the archive is restored, under that limit, too.
# Each node has a memory control group below that of this script; the limit includes its page cache.
# That needs root, or with version 2 `systemd-run --user --scope -p Delegate=yes THIS-SCRIPT`.
# The data is in $TMPDIR, which must be on a disk.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

only="cluster single recovery" incompressible=""
cluster_gib=4 cluster_limit_mib=1024 rate=2000 seconds=60
single_gib=16 single_limit_mib=2048 put_seconds=5
read_options "$@"
use_ports 27190
patience=600

# ---- control groups -----------------------------------------------------------------------------

groups=() # those that this script has created
own_leaf=""
trap 'clean_up; remove_groups' EXIT

find_parent_group() { # sets `parent` and `limit_file`
  local path
  path="$(sed -n 's/^[0-9]*:memory://p' /proc/self/cgroup)"
  if [[ -n "$path" ]]; then
    parent="/sys/fs/cgroup/memory$path" limit_file=memory.limit_in_bytes
  else
    parent="/sys/fs/cgroup$(sed -n 's/^0:://p' /proc/self/cgroup)" limit_file=memory.max
  fi
  [[ -w "$parent" ]] || fail "No control group can be created in $parent; see --help."
  [[ -z "$path" ]] || return 0
  ! grep -qw memory "$parent/cgroup.subtree_control" || return 0
  # In version 2, a group whose children have limits holds no process itself.
  own_leaf="$parent/mainstay-bench-$$"
  mkdir "$own_leaf"
  echo $$ >"$own_leaf/cgroup.procs"
  echo +memory >"$parent/cgroup.subtree_control" ||
    fail "The control group $parent has other processes or no memory controller; see --help."
}

remove_groups() {
  local group
  for group in "${groups[@]}"; do rmdir "$group" || true; done
  [[ -d "$own_leaf" ]] || return 0
  { echo -memory >"$parent/cgroup.subtree_control" && echo $$ >"$parent/cgroup.procs" && rmdir "$own_leaf"; } || true
}

# A node reads its limit at the start, so the process enters the group before it runs the program.
exec_in_group() { echo "$BASHPID" >"$group/cgroup.procs" && exec "$program" "$@"; }

limited() { # N COMMAND...: which starts `exec_in_group` in the background, as `limited_pid`
  local group="$parent/mainstay-bench-$$-$section-$1" program="$mainstay"
  if [[ ! -d "$group" ]]; then
    mkdir "$group"
    groups+=("$group")
    echo $((limit_mib * 1048576)) >"$group/$limit_file"
    [[ ! -e "$group/memory.swap.max" ]] || echo 0 >"$group/memory.swap.max"
    [[ ! -e "$group/memory.swappiness" ]] || echo 0 >"$group/memory.swappiness"
  fi
  mainstay=exec_in_group "${@:2}"
  limited_pid=$!
  background record_memory "$1" "$limited_pid"
}

start_limited() { # N OPTION...: under `limit_mib`, with a quota for `gib` and its history
  limited "$1" serve "$1" "$work" --quota-bytes "$(calculate "($gib * 1.5 + 4) * 2^30")" "${@:2}"
}

# The peak of the group would only show the page cache. This starts few processes, since the nodes
# need all of the processors.
record_memory() { # N PID: until it ends
  local name bytes
  while is_alive "$2"; do
    while read -r name bytes; do
      [[ "$name" != rss && "$name" != anon ]] || echo $((bytes >> 20)) >>"$work/memory-$1"
    done <"$group/memory.stat"
    sleep 0.5
  done
}

# ---- steps --------------------------------------------------------------------------------------

report() { printf '%-52s %s\n' "$1" "$2"; }
peak_mib() { cat "$@" | worst; } # FILE...

# A node may need twice its data, for log and history, and a reserve.
require_disk() { # NODES GIB OPTION
  local free fits
  free="$(df -Pk "$work" | awk 'NR == 2 { printf "%.0f", $4 / 2^20 }')"
  fits="$(calculate "($free / $1 - 2) / 2" 1)"
  (($(calculate "($2 <= $fits)"))) || fail "$work has $free GiB free, enough for $3 $fits."
}

require_nodes() {
  local n
  for n in "${!mainstay_pids[@]}"; do
    is_alive "${mainstay_pids[$n]}" && continue
    tail -n 5 "$work/m$n.log" >&2
    fail "The node m$n has ended, after a peak of $(peak_mib "$work/memory-$n") MiB; its limit is $limit_mib MiB."
  done
}

pods_in() { calculate "$1 * 2^30 / 12500"; } # GIB
kubernetes=(--api etcd --mode kubernetes ${incompressible:+--incompressible})

fill() { # FROM-GIB TO-GIB
  local began
  began="$(now_ms)"
  (bench "${kubernetes[@]}" --preload --keys "$(pods_in "$2")" --seconds 0 --timeout 30s) ||
    { require_nodes; exit 1; }
  report "filled to $2 GiB, $(pods_in "$2") pods" \
    "$(calculate "($2 - $1) * 2^30 / 1000 / ($(now_ms) - $began)") MB/s"
}

take_snapshots() { # on one node after the other, until the file $work/done exists
  local n=0
  while sleep "$(calculate "$seconds / 12" 2)" && [[ ! -e "$work/done" ]]; do
    curl -s -m 120 -o /dev/null -w '%{http_code}\n' -X POST \
      "$(mainstay_url $((n++ % 3)) /v1/snapshot)" >>"$work/snapshots" || true
  done
}

holds_or_has_ended() { ! is_alive "${mainstay_pids[$2]}" || "$@"; }

await_node() { # COMMAND N ARGUMENT: waits until it succeeds, and fails at once if the node N ends
  wait_for holds_or_has_ended "$@"
  require_nodes
}

# ---- sections -----------------------------------------------------------------------------------

section_cluster() {
  local gib="$cluster_gib" limit_mib="$cluster_limit_mib" n term snapshots index began
  echo "three nodes with $gib GiB each, under $limit_mib MiB each"
  for n in 0 1 2; do start_limited "$n" --bootstrap "$(founder 0),$(founder 1),$(founder 2)"; done
  await_health
  term="$(cluster_status term)"
  fill 0 "$gib"
  await_health
  report "  elections meanwhile" $(($(cluster_status term) - term))

  term="$(cluster_status term)"
  : >"$work/snapshots"
  start_load "${kubernetes[@]}" --keys "$(pods_in "$gib")" --clients 128 --rate "$rate" \
    --seconds "$seconds" --compact-every "$((seconds * 250))ms"
  background take_snapshots
  snapshots=$!
  await_load
  touch "$work/done"
  await_process "$snapshots"
  require_nodes
  report "updates a second, of $rate" "$(calculate "$(result throughput)")"
  report "  p50, p99 (wanted: < 25), worst, ms" "$(result p50), $(result p99), $(result max)"
  report "  failed requests; missing events" "$(result failed); $(result missing)"
  [[ "$(result failed)" == 0 ]] || grep -o '"errors":{[^}]*}' "$work/load.json"
  report "  pages of lists; their p99, ms" "$(result pages); $(result pages_p99_ms)"
  report "  snapshots; compactions" \
    "$(grep -c '^2' "$work/snapshots") of $(wc -l <"$work/snapshots"); $(result compactions)"
  await_health
  report "  elections (wanted: 0)" $(($(cluster_status term) - term))
  report "peak memory without page cache, MiB" "$(peak_mib "$work"/memory-[012])"

  index="$(applied_index "$(mainstay_leader)")" began="$(now_ms)"
  start_limited 3 --join "$(mainstay_url 0 "")"
  await_node has_applied 3 "$index"
  report "a fourth node has everything after, ms" $(($(now_ms) - began))
  report "  its peak memory; that of the others, MiB" \
    "$(peak_mib "$work/memory-3"); $(peak_mib "$work"/memory-[012])"
  end_section
}

section_single() {
  local gib="$single_gib" limit_mib="$single_limit_mib" tenth began
  local -x MAINSTAY_ENDPOINTS
  MAINSTAY_ENDPOINTS="$(mainstay_endpoints 1)" tenth="$(calculate "$gib / 10" 3)"
  echo "one node with $gib GiB, under $limit_mib MiB"
  start_limited 0 --bootstrap "$(founder 0)"
  bench --mode first-write >/dev/null
  fill 0 "$tenth"
  puts early
  fill "$tenth" "$gib"
  puts late
  report "  of the rate at a tenth (wanted: > 0.8)" "$(calculate "$(median_ratio late.throughput early.throughput)" 2)"
  report "space on disk, MiB" "$(du -sm "$work/m0" 2>/dev/null | cut -f1)"

  began="$(now_ms)"
  end_process "${mainstay_pids[0]}" KILL
  start_limited 0
  poll=0.02 await_node has_key 0 bench/pods/namespace-00000/pod-00000000
  report "kill -9 to the first read, ms (wanted: < 10000)" $(($(now_ms) - began))
  bench --mode first-write >/dev/null
  report "  to the first write, ms" $(($(now_ms) - began))
  report "peak memory without page cache, MiB" "$(peak_mib "$work/memory-0")"
  end_section
}

section_recovery() {
  local gib="$cluster_gib" limit_mib="$cluster_limit_mib" archive="$work/archive" revision began
  local -x MAINSTAY_ENDPOINTS
  MAINSTAY_ENDPOINTS="$(mainstay_endpoints 1)"
  echo "the archive of one node with $gib GiB, under $limit_mib MiB"
  start_limited 0 --bootstrap "$(founder 0)" --site a --archive "$archive"
  bench --mode first-write >/dev/null
  fill 0 "$gib"
  revision="$(revision_of 0)"
  await_node is_archived 0 "$revision"
  began="$(now_ms)"
  "$mainstay" backup now --timeout 10m >/dev/null
  report_step "a base" 0

  began="$(now_ms)"
  "$mainstay" backup drills --start >/dev/null
  poll=1 await_node has_drill 0
  [[ "$(drills)" != *'"error":"'* ]] || fail "The drill has failed: $(drills)"
  report_step "a drill of two points" 0

  began="$(now_ms)"
  start_limited 1 --bootstrap "$(founder 1)" --site b --standby-of "$archive"
  await_node has_revision 1 "$revision"
  report_step "filling a standby" 1
  remove_cluster

  began="$(now_ms)"
  limited 2 daemon "$work/restore.log" exec_in_group restore --from "$archive" --into "$work/m2" --yes
  while is_alive "$limited_pid"; do sleep 0.1; done
  [[ -d "$work/m2" ]] && grep -q 'mainstay serve' "$work/restore.log" || fail "The restore has failed: $(<"$work/restore.log")"
  start_limited 2
  await_node has_key 2 bench/pods/namespace-00000/pod-00000000
  report_step "a restore, to the first read" 2
  end_section
  rm -r "$archive"
}

report_step() { # NAME N: since `began`
  report "$1, s; peak memory, MiB" "$((($(now_ms) - began) / 1000)); $(peak_mib "$work/memory-$2")"
  : >"$work/memory-$2"
}

drills() { "$mainstay" backup drills --output json; }
is_archived() { curl -s "$(mainstay_url "$1" /v1/backup)" | grep -q "\"newest\":{[^}]*\"revision\":\"$2\""; } # N REVISION
has_drill() { [[ "$(drills)" == *'"random"'* ]]; }
revision_of() { curl -s -m 1 "$(mainstay_url "$1" /v1/cluster)" | field revision; } # N
has_revision() { (($(revision_of "$1") >= $2)); }                                   # N REVISION

puts() { # NAME
  measure "$1" bench --mode put --clients 64 --value-size 10000 --seconds "$put_seconds"
  report "  puts of 10 kB a second; p99, ms; failed" \
    "$(calculate "$(result throughput)"); $(result p99); $(result failed)"
}

end_section() {
  local pid
  remove_cluster
  for pid in "${!running[@]}"; do end_process "$pid"; done
  rm -f "$work"/memory-*
}

prepare() {
  [[ " $only " != *" recovery "* ]] || require_disk 4 "$cluster_gib" --cluster-gib
  [[ " $only " != *" cluster "* ]] || require_disk 4 "$cluster_gib" --cluster-gib
  [[ " $only " != *" single "* ]] || require_disk 1 "$single_gib" --single-gib
  build_mainstay
  find_parent_group
  machine
}

run_sections "$only" prepare
