# Measures how long writes are interrupted when the leader is killed, paused or replaced by a
# transfer, or when its disk stalls, and prints a table.
#
#   scripts/bench.sh failover [--rounds N] [--only SECTIONS] [--binary MAINSTAY STALLING]
#                             [--keep-logs DIRECTORY]
#
# Three real nodes run on loopback with default flags and data in a temporary directory. One client
# that knows all endpoints writes continuously, with a timeout of 100 ms for each attempt. SECTIONS
# are words of "kill transfer freeze stall" (default: all). The second program of --binary is
# mainstay_on_a_stalling_disk, for the section stall.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

rounds=20 only="kill transfer freeze stall" stalling=""
operands=stalling read_options "$@"
use_ports 25790

one_client() { bench --clients 1 --mode "$@"; }
settle() { await_health && sleep 3; } # until the failure detectors have enough samples
leader_pid() { echo "${mainstay_pids[$(mainstay_leader)]}"; }

note() { # SECTION MILLISECONDS
  echo "$2" >>"$work/$1"
  printf '  %-8s round %2d: %8.1f ms\n' "$1" "$(wc -l <"$work/$1")" "$2" >&2
}

note_elections() { # SECTION: the causes with their counts, and the time from campaign to quorum
  "$mainstay" detector --limit "$rounds" >"$work/elections"
  sed -n 's/^election\t.*\tcause=\([a-z_]*\)\t.*/\1/p' "$work/elections" | sort | uniq -c | sort -rn |
    awk '{ printf "%s%s %s", (NR > 1 ? ", " : ""), $1, $2 } END { print "" }' >"$work/$1.causes"
  sed -n 's/^election\t.*\tpre_vote_ms=\([0-9]*\)\tvote_ms=\([0-9]*\)\t.*/\1 \2/p' "$work/elections" |
    awk '{ print $1 + $2 }' >"$work/$1.campaign"
}

section_kill() {
  local leader
  for _ in $(seq "$rounds"); do
    settle
    leader="$(mainstay_leader)"
    note kill "$(one_client failover --kill-pid "${mainstay_pids[$leader]}" | field failover_ms)"
    await_process "${mainstay_pids[$leader]}"
    start_mainstay_node "$leader"
  done
  settle
  note_elections kill
}

section_transfer() {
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
  remove_cluster
  start_cluster "$work" "$stalling"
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

run_sections "$only" start_cluster
printf '\n%s; %s rounds each, milliseconds\n' "$(machine)" "$rounds"
printf '%-52s %8s %8s   %-9s %-9s %s\n' "" median worst "wanted" "" "elections by cause"
row "kill -9 of the leader to the next acknowledged write" kill "<= 450" "<= 800"
row "planned transfer, longest time without one" transfer "" "<= 50"
row "  the transfer itself" transfer.took "" ""
row "leader frozen and woken, longest time without one" freeze "" "<= 1000"
row "leader's disk stalled for 10 s, longest without one" stall "" "<= 1500"
row "campaign to leader, after a kill" kill.campaign "" "< 152"
row "campaign to leader, after a stall" stall.campaign "" "< 152"
count stall.kept "a leader kept its title over its stall in" rounds
count stall.back "leadership moved again after the stall in" rounds
count transfer.others "another node than the wanted one won" transfers
