# Measures what a quiet team gets beside a team that floods the cluster, and how long one request can
# hold up a node.
#
#   scripts/bench.sh sharing [--only floods|large] [--floods WORDS] [--rounds N] [--seconds N]
#                            [--etcd FILE] [--binary MAINSTAY]
#
# floods: each measurement starts three new nodes with 4,096 files each, two users, and 100,000 keys of
# the busy one. The busy user floods all nodes through etcd's JSON gateway, and never pauses after an
# error. The quiet user sends 200 requests per second over gRPC, four reads for each write. Mainstay is
# measured without limits, and then with limits on the busy role. With --etcd, that program takes turns.
# The figures are medians of the rounds; failures and elections are sums.
#
# large: one node with a million keys gets the costliest requests, one at a time. A probe every
# millisecond finds its longest pause.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

only="floods large" rounds=3 seconds=8 etcd=""
floods="writes lists sorted transactions watches connections leases slow-readers"
read_options "$@"
[[ -z "$etcd" || -x "$etcd" ]] || fail "There is no etcd at $etcd; scripts/install-test-tools.sh installs one."
use_ports 27790
ulimit -n "$(ulimit -Hn)"

run() { python3 -B "$(dirname "$0")/bench/sharing.py" "$mainstay" "$work" "$MAINSTAY_PORT" "$@"; }
section_floods() { run floods "$etcd" "$rounds" "$seconds" "$floods"; }
section_large() { run large; }
prepare() { build_mainstay && machine; }

run_sections "$only" prepare
