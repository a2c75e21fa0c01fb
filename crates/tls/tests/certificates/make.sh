#!/usr/bin/env bash
# Makes the files beside it with OpenSSL 3.0: certificates and lists that rcgen cannot make. They
# are valid for a hundred years unless their name says otherwise. No private key is kept.

set -euo pipefail
into="$(realpath "$(dirname "$0")")"
cd "$(mktemp -d)"
trap 'rm -rf "$PWD"' EXIT

p256=(-newkey ec -pkeyopt ec_paramgen_curve:P-256)
p521=(-newkey ec -pkeyopt ec_paramgen_curve:P-521)
leaf=basicConstraints=CA:FALSE

authority() { # NAME DAYS KEY...
  openssl req -x509 -nodes -keyout "$1.key" -out "$1.crt" -subj "/CN=$1" -days "$2" "${@:3}"
}

issue() { # NAME AUTHORITY EXTENSION OPTION...
  openssl req -nodes -keyout "$1.key" -subj "${subject:-/CN=ann}" "${key[@]}" |
    openssl x509 -req -CA "$2.crt" -CAkey "$2.key" -days 36500 -out "$1.crt" \
      ${3:+-extfile <(echo "$3")} "${@:4}"
}

authority ca 36500 "${p256[@]}"
authority ca-of-a-day 1 "${p256[@]}"
authority ca-p521 36500 "${p521[@]}"
authority ca-rsa1024 36500 -newkey rsa:1024

key=("${p256[@]}")
issue good ca subjectAltName=DNS:n1.example,IP:127.0.0.1
issue version-1 ca ""
issue sha512 ca $leaf -sha512
issue sha1 ca $leaf -sha1
issue marked ca basicConstraints=CA:TRUE
issue critical ca certificatePolicies=critical,1.2.3
issue any-usage ca extendedKeyUsage=anyExtendedKeyUsage
issue long-serial ca $leaf -set_serial "0x$(printf '12%.0s' {1..32})"
subject=/DC=corp/CN=Users/CN=ann issue two-names ca $leaf
for by in of-a-day p521 rsa1024; do issue "by-$by" "ca-$by" $leaf; done
key=("${p521[@]}")
issue p521 ca $leaf

: >index
printf '[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\n' >ca.cnf
openssl ca -config ca.cnf -cert ca.crt -keyfile ca.key -gencrl -crldays 36500 -out version-1.crl
cp ./*.crt ./*.crl "$into"
