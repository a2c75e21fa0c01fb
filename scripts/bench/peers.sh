# Measures Mainstay through its own clients, beside the NATS key-value store and etcd.
#
#   scripts/bench.sh peers [--etcd FILE] [--nats FILE] [--only SECTIONS] [--rounds N] [--seconds N]
#                          [--binary MAINSTAY] [--earlier MAINSTAY]
#
# Each measurement starts three new servers on loopback, and the systems take turns. The figures are
# medians of the rounds. SECTIONS are words of "puts gets python lone renewals events resume locks quiet"
# (default: all). Only puts needs NATS: nats-server 2.10 or later, which gets pipelined requests on
# twelve connections, once with its defaults and once with a sync before each acknowledgement.
# --earlier adds an earlier version of Mainstay, with its own client, to the sections lone and locks.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

only="puts gets python lone renewals events resume locks quiet" rounds=3 seconds=5
nats="" etcd="" earlier=""
read_options "$@"
[[ -x "$etcd" ]] || fail "Name etcd with --etcd; scripts/install-test-tools.sh installs one."
[[ -x "$nats" || " $only " != *" puts "* ]] || fail "Name nats-server with --nats."
use_ports 27890
build_mainstay

echo "$("$etcd" --version | sed -n 1p); ${nats:+$("$nats" --version); }$(machine)"
python3 -B "$(dirname "$0")/bench/peers.py" "$mainstay" "$etcd" "$nats" "$earlier" "$work" \
  "$MAINSTAY_PORT" "$rounds" "$seconds" "$only"
