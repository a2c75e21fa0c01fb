# Shared functions of the scripts that measure: started processes, a cluster of three nodes, and
# figures.
#
# To be sourced by bash. It starts nothing by itself. The calling script sets `mainstay` to the path
# of the program and must set `trap clean_up EXIT`.

# shellcheck shell=bash

work="$(mktemp -d)"
declare -A running=() # process id -> 1, for each process that was started and has not ended
logs=""               # a folder that keeps the logs, if one is wanted

# ---- processes ----------------------------------------------------------------------------------

end_process() { # PID [SIGNAL]: waits for up to 40 s, longer than the shutdown of a node
  kill "-${2:-TERM}" "$1" 2>/dev/null || true
  for _ in $(seq 800); do
    kill -0 "$1" 2>/dev/null || break
    sleep 0.05
  done
  kill -KILL "$1" 2>/dev/null || true
  wait "$1" 2>/dev/null || true
  unset "running[$1]"
}

wait_for() { # COMMAND...: repeats it until it succeeds, for up to two minutes
  local deadline=$((SECONDS + 120))
  until "$@" >/dev/null 2>&1; do
    ((SECONDS < deadline)) || { echo "waited in vain for: $*" >&2; exit 1; }
    sleep 0.1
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

# ---- three nodes of mainstay, m0 to m2 ----------------------------------------------------------

declare -a mainstay_pids=() # by number, from 0

# The client port of node N (0 to 2). The peer port is the next one. MAINSTAY_PORT is the first
# port.
mainstay_port() { echo $((MAINSTAY_PORT + $1 * 10)); }

mainstay_endpoints() {
  echo "127.0.0.1:$(mainstay_port 0),127.0.0.1:$(mainstay_port 1),127.0.0.1:$(mainstay_port 2)"
}

start_mainstay_node() { # N FOLDER [PROGRAM]: data and log in FOLDER
  local n port cluster=""
  port="$(mainstay_port "$1")"
  for n in 0 1 2; do cluster+="${cluster:+,}m$n=127.0.0.1:$(($(mainstay_port "$n") + 1))"; done
  "${3:-$mainstay}" serve --name "m$1" --data-dir "$2/m$1" --client-addr "127.0.0.1:$port" \
    --peer-addr "127.0.0.1:$((port + 1))" --bootstrap "$cluster" >>"$2/m$1.log" 2>&1 &
  mainstay_pids[$1]=$!
  running[$!]=1
  disown "$!" # or the shell tells of each that is killed
}

build_mainstay() { # builds the dist profile, unless `mainstay` is set
  [[ -z "$mainstay" ]] || return 0
  echo "building" >&2
  cargo build --quiet --locked --profile dist -p mainstay-cli --bin mainstay
  mainstay="$(realpath "${CARGO_TARGET_DIR:-target}/dist/mainstay")"
}

mainstay_revision() { # prints nothing if no node answers
  "$mainstay" status --endpoints "$(mainstay_endpoints)" 2>/dev/null |
    sed -n 's/^cluster .* revision \([0-9]*\) .*$/\1/p'
}

mainstay_resident_mib() { # the memory of the largest node
  local pid
  for pid in "${mainstay_pids[@]}"; do awk '/VmRSS/ { print $2 }' "/proc/$pid/status"; done |
    awk '{ if ($1 > most) most = $1 } END { printf "%.0f", most / 1024 }'
}

mainstay_leader() { # its number, from 0
  "$mainstay" status --endpoints "$(mainstay_endpoints)" |
    awk '/ leader m/ { sub(/.* leader m/, ""); print; exit }'
}

# ---- figures ------------------------------------------------------------------------------------

field() { # NAME of a number in one line of JSON on standard input
  sed -n "s/.*\"$1\":\([0-9.eE+-]*\).*/\1/p"
}

median() { sort -g | awk '{ v[NR] = $1 } END { print (v[int((NR + 1) / 2)] + v[int(NR / 2) + 1]) / 2 }'; }
worst() { sort -g | tail -1; }
median_ratio() { paste "$1" "$2" | awk '{ print $1 / $2 }' | median; } # of two files, line by line
