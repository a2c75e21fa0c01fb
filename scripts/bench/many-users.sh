# Measures what many users and roles cost: a change of one role, and the start of a node.
#
#   scripts/bench.sh many-users [--users N] [--binary MAINSTAY]
#
# One node gets --users (10000) tenants, each with a user, a role, the grant of that role and a
# permission. A role is changed with 10 tenants and with all. The node is then killed and started
# twice: once with all changes in its log, and once with a snapshot.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

users=10000
read_options "$@"
use_ports 25710 1
build_mainstay

# Sends each line of the standard input to /v1/auth, with up to CONNECTIONS at a time.
change() { # CONNECTIONS
  sed "s/\"/\\\\\"/g; s|.*|next\nurl=$(mainstay_url 0 /v1/auth)\nfail\noutput=/dev/null\ndata=\"&\"|" |
    sed 1d | curl --silent --no-progress-meter --fail-early --parallel --parallel-max "$1" --config -
}

for_tenants() { # FIRST LAST CHANGE, in which & is the name of the tenant
  seq -f 'tenant-%g' "$1" "$2" | sed "s|.*|$3|" | change 32
}

permission() { # ROLE
  echo '{"grant_permission":{"role":"'"$1"'","permission":{"keys":{"prefix":"YXBwLw=="},"access":"read"}}}'
}

add_tenants() { # FIRST LAST
  for_tenants "$@" '{"add_user":{"name":"&"}}'
  for_tenants "$@" '{"add_role":{"name":"&"}}'
  for_tenants "$@" '{"grant_role":{"user":"&","role":"&"}}'
  for_tenants "$@" "$(permission '&')"
}

cpu_us_of_a_change() {
  local before changes=2000
  before="$(cpu_us "${mainstay_pids[0]}")"
  for _ in $(seq "$changes"); do echo "$changed_role"; done | change 1
  calculate "($(cpu_us "${mainstay_pids[0]}") - $before) / $changes"
}

start_ms() { # from the start of the process to its first write
  local began
  began="$(now_ms)"
  start_sole_mainstay
  poll=0.01 wait_for curl --silent --fail --output /dev/null -X PUT "$(mainstay_url 0 /v1/kv/started)"
  took_ms=$(($(now_ms) - began))
}

machine
changed_role="$(permission tenant-1)"
start_ms
add_tenants 1 10
with_few="$(cpu_us_of_a_change)"
add_tenants 11 "$users"
with_all="$(cpu_us_of_a_change)"
echo "processor time of a change: $with_few us with 10 tenants, $with_all us with $users"

end_process "${mainstay_pids[0]}" KILL
start_ms
echo "start from the log: $took_ms ms"
curl --silent --fail --output /dev/null -X POST "$(mainstay_url 0 /v1/snapshot)"
end_process "${mainstay_pids[0]}" KILL
start_ms
echo "start from a snapshot: $took_ms ms, with $("$mainstay" user list | wc -l) users"
