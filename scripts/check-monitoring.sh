#!/usr/bin/env bash
# Checks the dashboard and the alerts in deploy/ against real nodes.
#
#   scripts/check-monitoring.sh [--binary MAINSTAY] [--port FIRST] [--dashboard FILE]
#
# A real Prometheus scrapes three nodes under load. Every query of the dashboard must return data and
# no alert may fire. Then nodes are killed and frozen, the cluster is made read-only, store and memory
# are filled, and each time exactly the alerts for that state must fire, and none once it is over.
#
# --dashboard checks the queries of another dashboard as well, such as that of etcd's mixin.
# It takes four minutes and 33 ports from FIRST on (default: 26900). It needs Prometheus, promtool and
# jq (Debian: prometheus, jq).

# shellcheck source=scripts/measuring.sh
source "$(dirname "$0")/measuring.sh"
port=26900 dashboard=""
read_options "$@"
MAINSTAY_PORT="$port"
dashboards=(deploy/grafana/mainstay.json ${dashboard:+"$dashboard"})
for tool in prometheus promtool jq; do
  command -v "$tool" >/dev/null || { echo "$tool is missing: apt-get install prometheus jq" >&2; exit 2; }
done
promtool check rules deploy/prometheus/rules.yml
promtool test rules deploy/prometheus/rules.test.yml
build_mainstay

MAINSTAY_ENDPOINTS="$(mainstay_endpoints)"
MAINSTAY_QUOTA_BYTES=16777216
export MAINSTAY_ENDPOINTS MAINSTAY_QUOTA_BYTES
export MAINSTAY_ARCHIVE="$work/archive" MAINSTAY_HEALTH_CHECK_INTERVAL_MS=2000 MAINSTAY_LATENCY_BUDGET_MS=2000
prometheus_url="http://127.0.0.1:$((MAINSTAY_PORT + 32))"

# ---- Prometheus, with short waits -------------------------------------------------------------------

sed 's/^\( *for:\) .*/\1 3s/' deploy/prometheus/rules.yml >"$work/rules.yml"
targets="\"127.0.0.1:$(mainstay_port 0)\", \"127.0.0.1:$(mainstay_port 1)\", \"127.0.0.1:$(mainstay_port 2)\""
cat >"$work/prometheus.yml" <<CONFIG
global: {scrape_interval: 1s, evaluation_interval: 1s}
rule_files: [rules.yml]
scrape_configs:
  - job_name: etcd-mainstay
    static_configs: [{targets: [$targets]}]
CONFIG

start_founders
daemon "$work/prometheus.log" prometheus --config.file="$work/prometheus.yml" --storage.tsdb.path="$work/tsdb" \
  --web.listen-address="${prometheus_url#http://}"

# ---- expectations -----------------------------------------------------------------------------------

query() { # the name of the alert, if it is one, and the value of each result
  curl -sG --data-urlencode "query=$1" "$prometheus_url/api/v1/query" |
    jq -r '.data.result[]? | [.metric.alertname // "", .value[1]] | @tsv'
}

firing() { # the names of all firing alerts, on one line
  query 'count by (alertname) (ALERTS{alertstate="firing"})' | cut -f 1 | sed 's/^Mainstay//' | sort | xargs
}

# These fire rightly if other programs keep the processors or the disk busy.
BUSY_MACHINE="NodeStandsStill RestlessLeader SlowDisk VoterDegraded"
# These depend on how long the steps took and on other users of the disk.
TRENDS="RunsOutInADay RunsOutInAnHour"
lingering="" # alerts that look back an hour, and so outlast their state

expect() { # STATE SECONDS [ALERT...]: these alerts fire before the time is over, and no others
  local state="$1" deadline=$((SECONDS + $2)) now="" busy
  shift 2
  local wanted
  wanted="$(printf '%s\n' "$@" | sort | xargs)"
  while ((SECONDS < deadline)); do
    now="$(firing)"
    for busy in $BUSY_MACHINE $TRENDS $lingering; do
      [[ " $wanted " == *" $busy "* ]] || now="$(xargs <<<"${now/$busy/}")"
    done
    if [[ "$now" == "$wanted" ]]; then
      echo "ok    $state: ${wanted:-no alert}"
      return
    fi
    sleep 1
  done
  echo "FAIL  $state: expected '${wanted:-no alert}', and '$now' fire" >&2
  exit 1
}

start() { # COMMAND...: runs until `end_clients`
  "$@" >/dev/null 2>&1 &
  running[$!]=1
  load+=("$!")
  disown "$!"
}

call_etcd_api() {
  while true; do
    curl -s -d '{"key": "Zm9v", "value": "YmFy"}' "$1/v3/kv/put"
    curl -s -d '{"key": "Zm9v"}' "$1/v3/kv/range"
    sleep 0.2
  done
}

start_clients() { # both APIs are used, and a watch stays open
  local url
  url="http://127.0.0.1:$(mainstay_port 0)"
  load=()
  start "$mainstay" bench --seconds 600 --clients 8 --rate 500 --mode mixed
  start curl -sN -d '{"create_request": {"key": "Zm9v"}}' "$url/v3/watch"
  start call_etcd_api "$url"
}

end_clients() {
  local pid
  for pid in "${load[@]}"; do end_process "$pid"; done
}

# ---- a healthy cluster ------------------------------------------------------------------------------

until "$mainstay" health >/dev/null 2>&1; do sleep 0.2; done
start_clients
sleep 20
empty=0
while IFS=$'\t' read -r title expression; do
  expression="${expression//\$job/etcd-mainstay}"
  expression="${expression//\$cluster/etcd-mainstay}"
  expression="${expression//\$instance/.+}"
  expression="${expression//\$__rate_interval/15s}"
  if ! query "$expression" | grep -qv 'NaN'; then
    echo "FAIL  the panel '$title' has no data: $expression" >&2
    empty=$((empty + 1))
  fi
done < <(jq -r '.panels[] | .title as $title | .targets[]? | [$title, .expr] | @tsv' "${dashboards[@]}")
end_clients
((empty == 0)) || exit 1
echo "ok    every query of the dashboard has data"
expect "healthy" 10

# ---- and what can happen to it ------------------------------------------------------------------------

freeze() { # N SECONDS
  kill -STOP "${mainstay_pids[$1]}"
  sleep "$2"
  kill -CONT "${mainstay_pids[$1]}"
}

"$mainstay" read-only on >/dev/null
expect "an operator holds writes back" 20 WritesRefused
"$mainstay" read-only off >/dev/null
expect "writes are taken again" 20

"$mainstay" reliability reset archive --hold open >/dev/null
expect "calls to the archive are suspended" 20 BreakerOpen
"$mainstay" reliability reset archive >/dev/null
expect "the archive is called again" 20

leader="$(mainstay_leader)"
one=$(((leader + 1) % 3)) two=$(((leader + 2) % 3))
end_process "${mainstay_pids[$one]}" KILL
expect "one node is down" 30 NodeDown NextFailureStopsWrites
end_process "${mainstay_pids[$two]}" KILL
expect "two nodes are down, and the leader survives" 30 \
  NodeDown NextFailureStopsWrites NoLeader WritesRefused HealthChecksFail
lingering=HealthChecksFail
start_founder "$one"
start_founder "$two"
expect "all are back" 60

head -c 1000000 /dev/zero >"$work/value"
for n in $(seq 14); do "$mainstay" put "large/$n" - <"$work/value" >/dev/null; done
expect "the store is nearly full" 20 NearQuota
"$mainstay" del --prefix large/ >/dev/null
"$mainstay" compact "$(mainstay_revision)" >/dev/null
expect "there is room again" 60

# Ten times, so that one of three nodes stands still four times.
for _ in $(seq 10); do freeze "$(mainstay_leader)" 2; sleep 2; done
expect "leaders stand still again and again" 30 NodeStandsStill RestlessLeader

"$mainstay" protection memory_bytes=1MiB >/dev/null 2>&1
curl -s "http://127.0.0.1:$(mainstay_port 0)/v1/kv?limit=[1-10000]&keys_only=true" >/dev/null
expect "memory runs out, and scans are shed" 60 NearMemoryLimit ShedsLoad RequestsFail ErrorBudgetBurnsFast
