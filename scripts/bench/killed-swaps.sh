# Kills the three members of an etcd under load, replaces them, and counts refusals and lost writes.
#
#   scripts/bench.sh killed-swaps [--swaps COUNT] [--binary MAINSTAY] [--etcd FILE]
#
# Each swap has a new cluster. In turn, all members are killed at once; one is replaced first, and
# the others are killed together later; or they are replaced one after the other. Eight clients put
# and run transactions, and each acknowledged key must keep its value and revision on every member.
# The exit code is 1 if a swap was refused or a write was lost.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

swaps=50 etcd="$(command -v etcd || true)"
read_options "$@"
[[ -x "$etcd" ]] || fail "There is no etcd; scripts/install-test-tools.sh installs one, and --etcd names it."
use_ports 27620
build_mainstay

echo "$(machine); $("$etcd" --version | sed -n 1p)"
python3 -B scripts/bench/swap.py killed "$etcd" "$mainstay" "$work" "$MAINSTAY_PORT" "$swaps"
