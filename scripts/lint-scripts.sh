#!/usr/bin/env bash
# Lints every script that scripts/unlinted.txt does not list: shell with shellcheck, and Python with
# ruff and, outside tests/, with mypy. `scripts/install-test-tools.sh linters` installs the three.

set -euo pipefail
cd "$(dirname "$0")/.."

shell=() python=() typed=()
files=$(git ls-files --cached --others --exclude-standard | grep -vxFf scripts/unlinted.txt)
while IFS= read -r file; do
  [[ -f $file ]] || continue
  first_line=
  [[ ! -x $file ]] || read -r first_line <"$file" || true
  if [[ $file == *.sh || $first_line =~ ^#!.*[/\ ](ba)?sh($|\ ) ]]; then
    shell+=("$file")
  elif [[ $file == *.py || $first_line == '#!'*python* ]]; then
    python+=("$file")
    [[ $file == tests/* ]] || typed+=("$file")
  fi
done <<<"$files"

shellcheck --external-sources "${shell[@]}"
((${#python[@]} == 0)) || ruff check --no-cache --extend-select ANN --line-length 100 "${python[@]}"
# One at a time, because scripts in different directories may have the same name.
for file in "${typed[@]}"; do
  mypy --strict --follow-imports silent --cache-dir "${CARGO_TARGET_DIR:-target}/mypy" "$file"
done
echo "linted ${#shell[@]} shell scripts and ${#python[@]} Python scripts"
