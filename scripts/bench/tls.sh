# Measures what TLS costs: the rates of gets and puts with and without it, over kept connections.
#
#   scripts/bench.sh tls [--rounds N] [--seconds N] [--clients N] [--binary MAINSTAY]
#
# Two nodes run on loopback, each a cluster by itself, one of them with TLS. They get the same load
# in turns.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

rounds=5 seconds=6 clients=256
read_options "$@"
use_ports 25790
build_mainstay
declare -A node=()

start() { # KIND N [--tls]
  daemon "$work/$1.log" "$mainstay" dev --nodes 1 --base-port "$(mainstay_port "$2")" \
    --data-dir "$work/$1" "${@:3}"
  wait_for grep ' is up ' "$work/$1.log"
  node[$1]="$(pgrep -P "$!")"
}

bench_without() { bench --keys 10000 --endpoints "$(mainstay_url 0 "")" "$@"; }
bench_with() {
  bench --keys 10000 --endpoints "https://127.0.0.1:$(mainstay_port 1)" --cacert "$work/with/tls/ca.crt" "$@"
}

start without 0
start with 1 --tls
for kind in without with; do "bench_$kind" --mode get --preload --clients 16 --seconds 1 >/dev/null; done
for _ in $(seq "$rounds"); do
  for mode in get put; do
    for kind in without with; do
      mainstay_pids=("${node[$kind]}")
      measure "$mode.$kind" "bench_$kind" --mode "$mode" --clients "$clients" --seconds "$seconds"
    done
  done
done
for mode in get put; do
  for kind in without with; do
    printf '%ss %s TLS: %.0f a second, %.1f us of the node each\n' "$mode" "$kind" \
      "$(of "$mode.$kind.throughput")" "$(of "$mode.$kind.cpu")"
  done
  echo "  $(calculate "100 * $(of "$mode.with.throughput") / $(of "$mode.without.throughput")") % of the rate without TLS"
done
