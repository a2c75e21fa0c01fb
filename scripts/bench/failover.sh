# Measures how long writes are interrupted when the leader is killed, paused or replaced by a
# transfer, or when its disk stalls. It can also count the elections that a follower's bad link causes.
#
#   scripts/bench.sh failover [--rounds N] [--only SECTIONS] [--nodes N] [--etcd FILE] [--seconds N]
#                             [--keys N] [--binary MAINSTAY STALLING] [--keep-logs DIRECTORY]
#
# Each section starts a new cluster of 3 or 5 real nodes (--nodes, default: 3) with default flags and
# data in a temporary directory. SECTIONS are words of "kill transfer freeze stall loss reset"
# (default: the first four). --etcd names an etcd binary, which kill, loss and reset then measure
# after Mainstay. These three sections write through etcd's JSON gateway on both systems.
#
# kill: the leader is killed under continuous writes. A new write then begins at one of the other
# nodes every 2 ms, without waiting for earlier ones, until one is acknowledged within 100 ms. With
# --keys, the store first gets that many small keys: a larger process takes longer to die.
#
# transfer, freeze, stall: one client that knows all endpoints writes continuously, with a timeout of
# 100 ms for each attempt. The second program of --binary is mainstay_on_a_stalling_disk, which only
# stall needs.
#
# loss, reset: for --seconds (default: 300), one client sends the leader 20 writes a second, each with
# a timeout of 1 s. In loss, one follower loses 30 % of the IP packets to and from the other nodes. In
# reset, all connections between the leader and one follower are reset every second. Every node has
# its own network namespace, so these sections need user namespaces and iproute2.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

rounds=20 only="kill transfer freeze stall" nodes=3 seconds=300 keys=0 etcd="" stalling=""
operands=stalling read_options "$@"
[[ "$nodes" == [35] && "$rounds $seconds" =~ ^[1-9][0-9]*\ [1-9][0-9]*$ ]] || usage
[[ -z "$etcd" || -x "$etcd" ]] || fail "There is no etcd at $etcd; scripts/install-test-tools.sh installs one."
use_ports 25790 "$nodes"

new_cluster() { # [PROGRAM]
  remove_cluster
  start_founders "$@"
}

# Runs a section of elections.py on Mainstay and then on etcd. The figures go to $work/SECTION.SYSTEM.
on_each_system() { # SECTION ROUNDS-OR-SECONDS [LAUNCHER...]
  local system pid
  remove_cluster
  for system in mainstay ${etcd:+etcd}; do
    background "${@:3}" python3 -B scripts/bench/elections.py "$1" "$system" "${!system}" "$work" \
      "$MAINSTAY_PORT" "$nodes" "$2" "$keys" "$mainstay" >"$work/$1.$system"
    pid=$!
    wait "$pid" || fail "The section $1 failed for $system."
    await_process "$pid"
  done
  note_causes "$1"
}

one_client() { bench --clients 1 --mode "$@"; }
settle() { await_health && sleep 3; } # until the failure detectors have enough samples
leader_pid() { echo "${mainstay_pids[$(mainstay_leader)]}"; }

note() { # SECTION MILLISECONDS
  echo "$2" >>"$work/$1"
  printf '  %-8s round %2d: %8.1f ms\n' "$1" "$(wc -l <"$work/$1")" "$2" >&2
}

note_elections() { # SECTION
  "$mainstay" detector --limit "$rounds" >"$work/elections"
  note_causes "$1"
}

note_causes() { # SECTION: the causes in $work/elections, and the time from campaign to quorum
  sed -n 's/^election\t.*\tcause=\([a-z_]*\)\t.*/\1/p' "$work/elections" | sort | uniq -c | sort -rn |
    awk '{ printf "%s%s %s", (NR > 1 ? ", " : ""), $1, $2 } END { print "" }' >"$work/$1.causes"
  sed -n 's/^election\t.*\tpre_vote_ms=\([0-9]*\)\tvote_ms=\([0-9]*\)\t.*/\1 \2/p' "$work/elections" |
    awk '{ print $1 + $2 }' >"$work/$1.campaign"
}

section_kill() {
  on_each_system kill "$rounds"
  mv "$work/kill.mainstay" "$work/kill"
}

section_loss() { on_each_system loss "$seconds" unshare --map-root-user --net; }
section_reset() { on_each_system reset "$seconds" unshare --map-root-user --net; }

section_transfer() {
  new_cluster
  for _ in $(seq "$rounds"); do
    settle
    one_client transfer >"$work/load.json"
    note transfer "$(result longest_gap_ms)"
    result took_ms >>"$work/transfer.took"
    if grep -q '"as_wanted":false' "$work/load.json"; then echo >>"$work/transfer.others"; fi
  done
  note_elections transfer
}

section_freeze() {
  new_cluster
  for _ in $(seq "$rounds"); do
    settle
    note freeze "$(one_client freeze --stop-pid "$(leader_pid)" | field longest_gap_ms)"
  done
  note_elections freeze
}

# Stalls the leader's disk for 10 s. This section needs its own nodes, whose disks are stalled by
# signals. The load runs independently and ends some seconds after the stall.
section_stall() {
  local stalled next
  [[ -n "$stalling" ]] || stalling="$(build mainstay-tests mainstay_on_a_stalling_disk)"
  new_cluster stalling
  for _ in $(seq "$rounds"); do
    settle
    sleep 10 # a leader that replaced one in trouble does not transfer the leadership before
    stalled="$(leader_pid)"
    start_load --clients 1 --mode gap --seconds 15
    sleep 2
    kill -USR1 "$stalled"
    sleep 10
    next="$(leader_pid)"
    kill -USR2 "$stalled"
    await_load
    note stall "$(result longest_gap_ms)"
    [[ "$next" != "$stalled" ]] || echo >>"$work/stall.kept"
    settle
    [[ "$(leader_pid)" == "$next" ]] || echo >>"$work/stall.back"
  done
  note_elections stall
}

row() { # TITLE SECTION WANTED-MEDIAN WANTED-WORST
  [[ -e "$work/$2" ]] || return 0
  printf '%-52s %8.0f %8.0f   %-9s %-9s %s\n' "$1" "$(of "$2")" "$(of "$2" worst)" "$3" "$4" \
    "$(cat "$work/$2.causes" 2>/dev/null || true)"
}

count() { [[ ! -e "$work/$1" ]] || echo "$2 $(wc -l <"$work/$1") $3"; } # FILE BEFORE AFTER

interruptions() {
  printf '\n%s rounds each, milliseconds\n' "$rounds"
  printf '%-52s %8s %8s   %-9s %-9s %s\n' "" median worst "wanted" "" "elections by cause"
  row "kill -9 of the leader to the next acknowledged write" kill "<= 60" "<= 150"
  row "  the same for etcd" kill.etcd "" ""
  [[ ! -e "$work/kill.etcd" ]] ||
    printf '%-52s %8s\n' "  ratio of Mainstay to etcd" "$(calculate "$(of kill) / $(of kill.etcd)" 3)"
  row "planned transfer, longest time without one" transfer "" "<= 50"
  row "  the transfer itself" transfer.took "" ""
  row "leader frozen and woken, longest time without one" freeze "" "<= 1000"
  row "leader's disk stalled for 10 s, longest without one" stall "" "<= 1500"
  row "campaign to leader, after a kill" kill.campaign "" "< 152"
  row "campaign to leader, after a stall" stall.campaign "" "< 152"
  count stall.kept "a leader kept its title over its stall in" rounds
  count stall.back "leadership moved again after the stall in" rounds
  count transfer.others "another node than the wanted one won" transfers
}

link_row() { printf '%-32s %-9s %9s %14s %12s   %-24s %s\n' "$@"; }

link_rows() { # TITLE SECTION
  local system terms changes written faults causes
  for system in mainstay etcd; do
    [[ -e "$work/$2.$system" ]] || continue
    read -r terms changes written faults <"$work/$2.$system"
    causes=""
    [[ "$system" == etcd ]] || causes="$(<"$work/$2.causes")"
    link_row "$1" "$system" "$terms" "$changes" "$written" "$faults" "$causes"
  done
}

bad_links() {
  printf '\n%s seconds each\n' "$seconds"
  link_row "" "" "new terms" "leader changes" "writes ok, %" "injected" "elections by cause"
  link_rows "a follower loses 30 % of packets" loss
  link_rows "a follower is reset every second" reset
}

run_sections "$only"
printf '\n%s; %s nodes\n' "$(machine)" "$nodes"
[[ -z "$etcd" ]] || "$etcd" --version | sed -n 1p
[[ ! "$only" =~ kill|transfer|freeze|stall ]] || interruptions
[[ ! "$only" =~ loss|reset ]] || bad_links
