#!/usr/bin/env bash
# Upgrades a cluster of three nodes from an earlier program, node by node, under writes.
#
#   scripts/check-upgrade.sh OLD_PROGRAM [NEW_PROGRAM] [BASE_PORT]
#
# Each node leads when it is stopped. While the versions are mixed, leadership is handed from an old
# node to a new one and back. Every hand-over must reach its target in the next term. In the end no
# write may have failed, be lost or have taken effect twice, and all nodes must have the same state
# hash. A lock, a lease and a watch must last throughout. Needs curl.
set -euo pipefail

# shellcheck source=scripts/upgrading.sh
source "$(dirname "$0")/upgrading.sh"
use_ports "$MAINSTAY_PORT"

call() { # N PATH [CURL_OPTION...]
  curl -sS --noproxy '*' --max-time 10 "$(mainstay_url "$1" "$2")" "${@:3}"
}

text() { # NAME: its first value in the JSON on standard input, without quotes
  grep -o "\"$1\": *\"\?[^\",}]*" | sed -n '1s/.*: *"\?//p'
}

term_of() { call "$1" /v1/cluster | text term; } # N

hand_over() { # TO [FROM]: the numbers of nodes; without FROM, whoever leads
  local before response
  # A refusal changes nothing, such as that of a target that is still catching up.
  for _ in $(seq 60); do
    before="$(term_of "$1")"
    response="$(call "${2:-$1}" /v1/cluster/leader -d "{\"to\":\"m$1\"}")"
    [[ $(text code <<<"$response") =~ ^(not_healthy|lagging|busy)$ ]] || break
    sleep 0.5
  done
  [[ $(text leader_name <<<"$response") == "m$1" ]] || fail "m$1 did not take over: $response"
  [[ -z ${2:-} || $(text from_name <<<"$response") == "m$2" ]] || fail "m$2 did not lead: $response"
  if [[ $(text changed <<<"$response") == true ]]; then
    (($(text term <<<"$response") == before + 1)) || fail "term $before was followed by: $response"
    echo "  $(text from_name <<<"$response") to m$1: term $((before + 1)), $(text took_ms <<<"$response") ms"
  fi
  sleep 1 # of writes under this leader
}

upgrade() { # N
  local before after
  hand_over "$1"
  before="$(term_of "$1")"
  end_process "${mainstay_pids[$1]}"
  start_founder "$1" new
  succeeds health
  after="$(term_of $((($1 + 1) % 3)))"
  ((after == before + 1)) || fail "m$1 stopped in term $before, and now it is term $after"
  check_holders
  echo "m$1 handed over when it stopped, and runs the new program"
}

# shellcheck disable=SC2329 # wait_for calls it
has_newest_format() {
  local report
  report="$(call 0 /v1/node | grep -o '"formats":{[^}]*')"
  [[ $(text in_force <<<"$report") == "$(text newest <<<"$report")" ]]
}

states_agree() { # sets `states` to the revision and the hash of each node
  local n response
  states=""
  for n in 0 1 2; do
    response="$(call "$n" /v3/maintenance/hash -d '{}')"
    states+="revision $(text revision <<<"$response"), hash $(text hash <<<"$response")"$'\n'
  done
  [[ $(printf %s "$states" | sort -u) =~ ^revision\ [0-9]+,\ hash\ [0-9]+$ ]]
}

start_founders old
succeeds health
start_holders

# Writes until it is interrupted, then reads every acknowledged write. Its client is the old one,
# as that of a program which nobody rebuilt.
mainstay="$old" start_load --mode checked --clients 8 --rate 200 --seconds 900

for n in 0 1; do
  upgrade "$n"
  hand_over 2
  echo "from the old program to the new one, and back"
  hand_over "$n" 2
  hand_over 2 "$n"
done
upgrade 2
hand_over 2
wait_for has_newest_format
check_holders
echo "the lock, the lease and the watch have lasted, with $watched changes"
for holder in "${holders[@]}"; do end_process "$holder"; done

kill -INT "$load"
status=0
wait "$load" || status=$?
unset "running[$load]"
((status == 0)) || fail "writes failed, were lost or took effect twice: $(cat "$work/load.json")"
acknowledged="$(text acknowledged <"$work/load.json")"
((acknowledged > 0)) || fail "no write was acknowledged: $(cat "$work/load.json")"

for _ in $(seq 60); do
  if states_agree; then
    echo "all $acknowledged acknowledged writes are there; every node has ${states%%$'\n'*}"
    exit
  fi
  sleep 0.5
done
fail "the states of the nodes differ:"$'\n'"$states"
