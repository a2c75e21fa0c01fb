#!/usr/bin/env bash
# Installs the programs that some tests need, and prints the directory to add to PATH.
#
#   PATH="$(scripts/install-test-tools.sh):$PATH" cargo test --workspace
#
# Its arguments name what to install, by default the first eight:
#
#   etcd           with etcdctl: Debian's packages, extracted below the target directory, so no
#                  service is started
#   moto           an S3 server, in a Python environment below the target directory
#   chromedriver   Debian's package, installed with Chromium on the system; this needs root
#   nginx          Debian's package, extracted as that of etcd
#   haproxy        the same, with the libraries that it needs
#   promtool       from Debian's package of Prometheus, extracted as that of etcd
#   openapi        a generator of clients, in a Python environment as moto
#   node           Node.js 26 from conda-forge, below the target directory; this needs micromamba
#   kubernetes     its servers, kubeadm, kubectl and Helm: the packages of conda-forge, below the
#                  target directory; this needs micromamba
#   manual         mdbook and lychee for scripts/manual.sh, in the same way
#   linters        shellcheck, ruff and mypy for scripts/lint-scripts.sh, in the same way; and ESLint
#                  and TypeScript from npm, at the versions in scripts/javascript/package.json
#   macos          Rust's standard library for macOS from rustup, and cargo-zigbuild in a Python
#                  environment, for scripts/check-macos.sh
#   aarch64        the standard library from rustup, and Debian's C compiler and emulator, for
#                  scripts/check-aarch64.sh; the C compiler is installed on the system, which needs root
#   etcd3, etcd3gw the packages of these etcd clients, for scripts/check-clients.sh
#   strace         Debian's package for scripts/slow-machine.sh, installed on the system
#
# Except for those in Python, a program in PATH is used as it is. If one cannot be installed, the script still
# installs the others, and then fails.

set -euo pipefail
cd "$(dirname "$0")/.."

tools=${CARGO_TARGET_DIR:-target}/tools
[[ "$tools" == /* ]] || tools=$PWD/$tools
mkdir -p "$tools/bin"
echo "$tools/bin"
exec >&2
PATH=$tools/bin:$PATH

# Runs apt-get, and once more after updating the package lists, which may be missing or outdated.
apt_get() {
  local apt=(timeout 600 env DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Lock::Timeout=120)
  "${apt[@]}" "$@" || { "${apt[@]}" update && "${apt[@]}" "$@"; }
}

from_debian() { # DIRECTORY PROGRAMS PACKAGE...: PROGRAMS is a pattern of paths in the packages
  local prefix=$tools/$1 package
  rm -rf "$prefix" && mkdir "$prefix" && (cd "$prefix" && apt_get download "${@:3}") || return
  for package in "$prefix"/*.deb; do dpkg-deb --extract "$package" "$prefix" || return; done
  find "$prefix" -path "$prefix/$2" -exec ln -sf {} "$tools/bin" ';'
}

# Does nothing if the directory already has exactly these packages.
install_once() { # INSTALLER DIRECTORY PACKAGE...
  local list=$tools/$2/installed
  [[ -f $list && $(<"$list") == "${*:3}" ]] && return
  rm -rf "${tools:?}/$2" && mkdir "$tools/$2" && "$@" && echo "${*:3}" >"$list"
}

python_environment() { # DIRECTORY PACKAGE...
  python3 -m venv "$tools/$1" &&
    timeout 600 "$tools/$1/bin/pip" install --quiet --disable-pip-version-check --no-compile "${@:2}"
}

npm_packages() { # DIRECTORY [PACKAGE...]: by default, those in its package.json
  timeout 600 npm install --prefix "$tools/$1" --loglevel error --save-exact --ignore-scripts \
    --no-audit --no-fund "${@:2}"
}

from_pip() { # DIRECTORY PROGRAM PACKAGE...
  install_once python_environment "$1" "${@:3}" && ln -sf "$tools/$1/bin/$2" "$tools/bin"
}

install_etcd() {
  etcd --version &>/dev/null && etcdctl version &>/dev/null && return
  from_debian etcd "usr/bin/etcd*" etcd-server etcd-client
}

install_nginx() {
  nginx -v &>/dev/null || { from_debian nginx usr/sbin/nginx nginx && nginx -v &>/dev/null; }
}

install_haproxy() {
  haproxy -v &>/dev/null && return
  local packages libraries
  # The package, and those of its dependencies that the system lacks.
  packages=$(apt_get install --simulate --reinstall --no-install-recommends haproxy | awk '$1 == "Inst" {print $2}')
  # shellcheck disable=SC2086 # one word for each package
  from_debian haproxy usr/sbin/haproxy $packages || return
  libraries=$(find "$tools/haproxy" -name 'lib*.so*' -printf '%h\n' | sort -u | paste -sd :)
  rm "$tools/bin/haproxy" &&
    printf '#!/usr/bin/env bash\nLD_LIBRARY_PATH=%q exec %q "$@"\n' \
      "$libraries" "$tools/haproxy/usr/sbin/haproxy" >"$tools/bin/haproxy" &&
    chmod +x "$tools/bin/haproxy" && haproxy -v >/dev/null
}

install_promtool() {
  promtool --version &>/dev/null ||
    { from_debian promtool usr/bin/promtool "$(promtool_package)" && promtool --version &>/dev/null; }
}

promtool_package() { # it has a package of its own from Debian 13 on
  if apt-cache show promtool &>/dev/null; then echo promtool; else echo prometheus; fi
}

install_moto() {
  from_pip moto moto_server "moto[s3]==5.2.7" "flask==3.1.3" "flask-cors==6.1.0"
}

install_openapi() {
  from_pip openapi openapi-python-client "openapi-python-client==0.29.1"
}

install_chromedriver() {
  command -v chromedriver >/dev/null ||
    apt_get install --yes --no-install-recommends chromium chromium-driver >/dev/null
}

conda_environment() { # DIRECTORY PACKAGE...
  rm -rf "${tools:?}/$1" &&
    timeout 900 micromamba create --quiet --yes --prefix "$tools/$1" \
      --override-channels --channel conda-forge "${@:2}"
}

from_conda_forge() { # DIRECTORY "PROGRAM..." PACKAGE...
  local program programs prefix=$tools/$1
  read -ra programs <<<"$2"
  hash "${programs[@]}" 2>/dev/null && return
  command -v micromamba >/dev/null || {
    echo "put micromamba into PATH, or else ${programs[*]}"
    return 1
  }
  conda_environment "$1" "${@:3}" &&
    for program in "${programs[@]}"; do ln -sf "$prefix/bin/$program" "$tools/bin"; done
}

install_kubernetes() {
  from_conda_forge kubernetes "kube-apiserver kube-controller-manager kube-scheduler kubeadm kubectl helm" \
    kubernetes-server=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=4.2.0
}

install_manual() {
  from_conda_forge manual "mdbook lychee" mdbook=0.5.2 lychee=0.23.0
}

install_node() {
  from_conda_forge node "node npm" nodejs=26
}

install_javascript_linters() {
  local prefix=$tools/javascript
  [[ -x "$tools/bin/eslint" ]] && cmp --silent scripts/javascript/package.json "$prefix/package.json" && return
  mkdir -p "$prefix" && cp scripts/javascript/package.json "$prefix" &&
    npm_packages javascript &&
    ln -sf "$prefix"/node_modules/.bin/{eslint,tsc} "$tools/bin"
}

install_linters() {
  from_conda_forge linters "shellcheck ruff mypy" shellcheck=0.11.0 ruff=0.16.9 mypy=2.3.0 &&
    install_node && install_javascript_linters
}

install_macos() {
  from_pip zig cargo-zigbuild cargo-zigbuild==0.25.1 ziglang==0.17.1 &&
    rustup target add aarch64-apple-darwin
}

install_aarch64() {
  command -v aarch64-linux-gnu-gcc >/dev/null ||
    apt_get install --yes --no-install-recommends gcc-aarch64-linux-gnu libc6-dev-arm64-cross >/dev/null ||
    return
  [[ -x $tools/bin/qemu-aarch64-static ]] ||
    from_debian qemu usr/bin/qemu-aarch64-static qemu-user-static || return
  rustup target add aarch64-unknown-linux-gnu
}

# etcd3 1.0.2 is the last release whose package contains the tests. They use cockatiel 1, so they
# cannot run against a later etcd3.
install_etcd3() {
  install_node && install_once npm_packages etcd3 etcd3@1.0.2 @grpc/grpc-js@1.14.7 cockatiel@1.1.1 \
    bignumber.js@9.3.1 mocha@10.8.2 chai@4.5.0 chai-as-promised@7.1.2 chai-subset@1.6.0 sinon@9.2.4
}

install_etcd3gw() {
  install_once python_environment etcd3gw etcd3gw==2.8.0 requests==2.34.2 urllib3==2.8.1 \
    futurist==3.5.0 oslotest==6.2.0 testtools==2.9.2 fixtures==4.3.2
}

install_strace() {
  command -v strace >/dev/null || apt_get install --yes --no-install-recommends strace >/dev/null
}

(($#)) || set -- etcd moto chromedriver nginx haproxy promtool openapi node
missing=()
for name; do "install_$name" || missing+=("$name"); done
if ((${#missing[@]})); then
  echo "could not install ${missing[*]}; the comment at the top of this script says what each one needs"
  exit 1
fi
