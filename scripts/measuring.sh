# The harness of the scripts that run real nodes: options, processes, a cluster, load and figures.
# Shell scripts start nodes through it or through `mainstay dev`. Benchmarks in Python, which control
# nodes from an event loop, use bench/cluster.py.
#
# A script sources it, assigns the defaults of its options, and calls `read_options "$@"`. Without
# --binary, the program is built in the profile release. Files go to `$work`. When the script exits,
# they are removed, and every process that it started through this harness is ended by its id.

# shellcheck shell=bash

set -euo pipefail

work="$(mktemp -d)"
mainstay="${mainstay:-}" # the program: --binary, or what `build_mainstay` builds
logs=""                  # --keep-logs
declare -A running=()    # process id -> 1, for each process that was started and has not ended
trap clean_up EXIT
trap 'exit 130' INT TERM

# ---- options ------------------------------------------------------------------------------------

usage() { echo "$header" >&2; exit 2; }
fail() { echo "$*" >&2; exit 1; }

# Accepts the options in the synopsis of the script's first comment: `[--value-size BYTES]` sets
# `value_size`, and `[--profiled]` sets `profiled=1`. Other arguments set the variables that
# `operands` names. Paths are made absolute, because the script goes on in the repository's root.
read_options() {
  local name names synopsis
  header="$(sed -n '1,/^$/{/^#!/d;s/^# \{0,1\}//p;}' "${described_in:-$0}")"
  read -ra names <<<"${operands:-}"
  while (($#)); do
    synopsis="(\[|\| )$1( ([A-Za-z]+)|\]| \|)"
    if [[ "$1" != -* ]]; then
      ((${#names[@]})) || usage
      printf -v "${names[0]}" %s "$(realpath -m "$1")"
      names=("${names[@]:1}")
    elif [[ "$1" =~ ^--[a-z-]+$ && "$header" =~ $synopsis ]]; then
      name="${1:2}"
      case "$name" in binary) name=mainstay ;; keep-logs) name=logs ;; esac
      [[ -z "${BASH_REMATCH[3]}" ]] || { shift && [[ -n "${1:-}" ]]; } || usage
      case "${BASH_REMATCH[3]}" in
        "") printf -v "${name//-/_}" 1 ;;
        MAINSTAY | CHAOS | FILE | DIRECTORY | DIR) printf -v "${name//-/_}" %s "$(realpath -m "$1")" ;;
        *) printf -v "${name//-/_}" %s "$1" ;;
      esac
    else
      usage
    fi
    shift
  done
  cd "$(dirname "$0")/.." || exit
}

# Calls the function section_NAME for each word, after `prepare`.
run_sections() { # WORDS [PREPARE]
  local section
  for section in $1; do declare -F "section_$section" >/dev/null || usage; done
  "${2:-build_mainstay}"
  for section in $1; do "section_$section"; done
}

build() { # PACKAGE PROGRAM: builds it in the profile release, and prints its path
  echo "building $2" >&2
  cargo build --quiet --locked --release -p "$1" --bin "$2" &&
    realpath "${CARGO_TARGET_DIR:-target}/release/$2"
}

build_mainstay() { [[ -n "$mainstay" ]] || mainstay="$(build mainstay-cli mainstay)"; }

# ---- processes ----------------------------------------------------------------------------------

background() { "$@" & running[$!]=1; } # COMMAND...: its process id is $!
daemon() { background "${@:2}" >>"$1" 2>&1; disown "$!"; } # LOG COMMAND...: its death is not reported
is_alive() { kill -0 "$1" 2>/dev/null; }

await_process() { # PID
  wait "$1" 2>/dev/null || true
  unset "running[$1]"
}

end_process() { # PID [SIGNAL]: waits for up to 40 s, longer than the shutdown of a node
  kill "-${2:-TERM}" "$1" 2>/dev/null || true
  for _ in $(seq 800); do
    is_alive "$1" || break
    sleep 0.05
  done
  kill -KILL "$1" 2>/dev/null || true
  await_process "$1"
}

wait_for() { # COMMAND...: repeats it every `poll` seconds until it succeeds, for up to `patience` seconds
  local deadline=$((SECONDS + ${patience:-120}))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < deadline)) || { tail -n 5 "$work"/*.log >&2 || true; fail "timed out waiting for: $*"; }
    sleep "${poll:-0.1}"
  done
}

clean_up() {
  local pid
  for pid in "${!running[@]}"; do end_process "$pid" KILL; done
  if [[ -n "$logs" ]]; then
    mkdir -p "$logs"
    cp "$work"/*.log "$logs" 2>/dev/null || true
  fi
  rm -rf "$work"
}

# ---- nodes, named m0, m1 and so on --------------------------------------------------------------

declare -a mainstay_pids=() # by number, from 0
cluster_size=3              # the number of founders

mainstay_port() { echo $((MAINSTAY_PORT + $1 * 10)); }             # N: its client port
mainstay_url() { echo "http://127.0.0.1:$(mainstay_port "$1")$2"; } # N PATH
peer_address() { echo "127.0.0.1:$(($(mainstay_port "$1") + 1))"; } # N

mainstay_endpoints() { # [NODES]
  seq -s, -f '127.0.0.1:%g' "$MAINSTAY_PORT" 10 "$(mainstay_port $((${1:-$cluster_size} - 1)))"
}

use_ports() { # FIRST [NODES]: unless MAINSTAY_PORT is set; commands then go to these nodes
  MAINSTAY_PORT="${MAINSTAY_PORT:-$1}" cluster_size="${2:-3}"
  MAINSTAY_ENDPOINTS="$(mainstay_endpoints)"
  export MAINSTAY_ENDPOINTS
}

founder() { echo "m$1=$(peer_address "$1")"; } # N: as in --bootstrap

founders() {
  local n
  for ((n = 0; n < cluster_size; n++)); do founder "$n"; done | paste -sd, -
}

serve() { # N DIRECTORY OPTION...: data and log in DIRECTORY
  daemon "$2/m$1.log" "$mainstay" serve --name "m$1" --data-dir "$2/m$1" \
    --client-addr "127.0.0.1:$(mainstay_port "$1")" --peer-addr "$(peer_address "$1")" "${@:3}"
  mainstay_pids[$1]=$!
}

serve_etcd() { # N DIRECTORY FOUNDERS: the program `etcd`, in the place of node N
  local client peer
  client="$(mainstay_url "$1" "")" peer="http://$(peer_address "$1")"
  daemon "$2/m$1.log" "${etcd:?}" --name "m$1" --data-dir "$2/m$1" --initial-cluster "${3//=/=http://}" \
    --listen-client-urls "$client" --advertise-client-urls "$client" \
    --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer"
  mainstay_pids[$1]=$!
}

# PROGRAM names the variable that has its path: mainstay, etcd, or another version of Mainstay.
start_founder() { # N [PROGRAM [DIRECTORY]]
  local program="${2:-mainstay}" directory="${3:-$work}"
  if [[ "$program" == etcd ]]; then
    serve_etcd "$1" "$directory" "$(founders)"
  else
    mainstay="${!program}" serve "$1" "$directory" --bootstrap "$(founders)"
  fi
}

# shellcheck disable=SC2120
start_founders() { # [PROGRAM [DIRECTORY]]
  local n
  for ((n = 0; n < cluster_size; n++)); do start_founder "$n" "$@"; done
}

# shellcheck disable=SC2120
start_cluster() { # [PROGRAM]: of Mainstay, and waits until every node accepts writes
  build_mainstay
  start_founders "$@"
  await_health
}

remove_cluster() { # kills the nodes, and removes their data in $work
  local pid
  for pid in "${mainstay_pids[@]}"; do end_process "$pid" KILL; done
  mainstay_pids=()
  rm -rf "$work"/m[0-9]
}

await_health() { wait_for "$mainstay" health --endpoints "$(mainstay_endpoints)"; }

cluster_status() { # NAME of a value in the first line of `mainstay status`; nothing without a response
  "$mainstay" status --endpoints "$(mainstay_endpoints)" 2>/dev/null |
    sed -n "s/^cluster .* $1 \([^ ]*\).*/\1/p"
}

applied_index() { curl -s -m 1 "$(mainstay_url "$1" /v1/cluster)" | field applied_index; } # N
has_applied() { (($(applied_index "$1") >= $2)); }                                         # N INDEX

has_key() { # N KEY: whether a linearizable read through etcd's JSON gateway returns a value
  [[ "$(curl -s -m 5 -H 'content-type: application/json' -d "{\"key\":\"$(printf %s "$2" | base64 -w0)\"}" \
    "$(mainstay_url "$1" /v3/kv/range)")" == *'"value"'* ]]
}

mainstay_revision() { cluster_status revision; }
compact() { "$mainstay" compact "$(mainstay_revision)" >/dev/null 2>&1 || true; } # the next one covers a failure

finds_leader() { leader_name="$(cluster_status leader || true)" && [[ "$leader_name" == m* ]]; }
mainstay_leader() { # its number, from 0; waits until one is elected
  local leader_name
  wait_for finds_leader
  echo "${leader_name#m}"
}

# ---- load ---------------------------------------------------------------------------------------

bench() { # OPTION...: prints one line of JSON
  "$mainstay" bench --output json "$@" 2>"$work/bench.log" || fail "$(<"$work/bench.log")"
}

start_load() { # OPTION...: `bench` in the background; its process id is `load`
  background "$mainstay" bench --output json "$@" >"$work/load.json" 2>"$work/load.log"
  load=$!
}

await_load() {
  await_process "$load"
  [[ -s "$work/load.json" ]] || fail "the load gave no report: $(<"$work/load.log")"
}

result() { field "$1" <"$work/load.json"; } # NAME of a number in the report of the last load

# Runs a load, and appends its figures to $work/NAME.FIELD, and to $work/NAME.cpu the processor
# time of the nodes in microseconds for each operation.
measure() { # NAME COMMAND...
  local before name
  before="$(cpu_us "${mainstay_pids[@]}")"
  "${@:2}" >"$work/load.json"
  calculate "($(cpu_us "${mainstay_pids[@]}") - $before) / ($(result operations) + 1e-9)" 3 >>"$work/$1.cpu"
  for name in throughput p50 p99 failed missing cpu_seconds_per_100000; do
    result "$name" >>"$work/$1.$name"
  done
}

# ---- figures ------------------------------------------------------------------------------------

field() { # NAME of a number, quoted or not, in one line of JSON on standard input
  sed -n "s/.*\"$1\":\"\{0,1\}\([0-9.eE+-]*\).*/\1/p"
}

now_ms() { echo $((${EPOCHREALTIME/[.,]/} / 1000)); }
calculate() { awk "BEGIN { printf \"%.${2:-0}f\\n\", $1 }"; } # EXPRESSION [DECIMALS]
machine() { echo "$("$mainstay" --version); $(nproc) cores, Linux $(uname -r), $(date -u +%F)"; }

cpu_us() { # PID...: the processor time of them all
  local pid
  for pid; do sed 's/.*) //' "/proc/$pid/stat"; done |
    awk -v hz="$(getconf CLK_TCK)" '{ ticks += $12 + $13 } END { printf "%.0f", ticks * 1e6 / hz }'
}

idle_cpu_ms() { # SECONDS: the processor time that the nodes of a new cluster take in a second
  local before
  sleep 12 # until the work of the start is over
  before="$(cpu_us "${mainstay_pids[@]}")"
  sleep "$1"
  calculate "($(cpu_us "${mainstay_pids[@]}") - $before) / 1000 / $1" 2
}

memory_mib() { # VmRSS|VmHWM|RssAnon PID...: the present, peak or unreclaimable memory, a line for each
  local pid
  for pid in "${@:2}"; do awk "/$1/ { printf \"%.0f\\n\", \$2 / 1024 }" "/proc/$pid/status"; done
}

written_bytes() { # PID...: what they all have sent to disks
  local pid
  for pid; do cat "/proc/$pid/io"; done | awk '/^write_bytes/ { sum += $2 } END { printf "%.0f", sum }'
}

mainstay_resident_mib() { memory_mib VmRSS "${mainstay_pids[@]}" | worst; } # of the largest node

median() { sort -g | awk '{ v[NR] = $1 } END { print (v[int((NR + 1) / 2)] + v[int(NR / 2) + 1]) / 2 }'; }
worst() { sort -g | tail -1; }
of() { "${2:-median}" <"$work/$1"; } # FILE [STATISTIC]
median_ratio() { paste "$work/$1" "$work/$2" | awk '{ print $1 / $2 }' | median; } # of two files, line by line

print_failures() { # of the loads that `measure` ran, if there were any
  local file
  for file in "$work"/*.failed "$work"/*.missing; do
    [[ -e "$file" ]] || continue
    awk -v name="$(basename "$file")" '{ sum += $1 } END { if (sum) print "  " name ": " sum }' "$file"
  done
}
