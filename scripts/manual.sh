#!/usr/bin/env bash
# Builds the manual as a site with search, and checks its links and anchors.
#
#   scripts/manual.sh [DIRECTORY]    by default target/manual; open its index.html
#
# The navigation follows the headings and lists of docs/README.md, and ends with the pages for
# contributors. It needs mdbook and lychee, which `scripts/install-test-tools.sh manual` installs.

set -euo pipefail
site=$(realpath --canonicalize-missing "${1:-${CARGO_TARGET_DIR:-$(dirname "$0")/../target}/manual}")
cd "$(dirname "$0")/.."
# mdbook empties the directory first.
if [[ -n "$(ls -A "$site" 2>/dev/null)" && ! -f "$site/.nojekyll" ]]; then
  echo "$site has other files than a site; nothing was changed. Name an empty directory." >&2
  exit 2
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# The site has the layout of the repository, so that the same links work in both.
mkdir "$work/src"
cp docs/book.toml "$work"
cp -rL docs deploy CHANGELOG.md CONTRIBUTING.md "$work/src"
cd "$work/src"

entry() { # PAGE
  echo "- [$(sed -n '0,/^# /s/^# //p' "$1")]($1)"
}

{
  entry docs/README.md
  grep -oP '^## .*|^- .*\]\(\K[^)]+' docs/README.md | while read -r item; do
    if [[ "$item" == '## '* ]]; then
      printf '\n# %s\n\n' "${item#'## '}"
      continue
    fi
    page=$(realpath --relative-to . "docs/$item")
    entry "$page"
    [[ "$page" == docs/runbook/* ]] || continue
    for child in docs/runbook/*.md; do [[ "$child" == "$page" ]] || echo "  $(entry "$child")"; done
  done
  printf '\n# For contributors\n\n'
  for page in CONTRIBUTING.md docs/internals/*.md; do entry "$page"; done
} >SUMMARY.md

mdbook build --dest-dir "$site" "$work"
# mdbook's own first page is a copy of the first chapter, whose links would lead astray.
echo '<!DOCTYPE html><title>Mainstay</title><meta http-equiv="refresh" content="0; url=docs/README.html">' >"$site/index.html"
rm "$site/404.html"
lychee --offline --include-fragments --no-progress --index-files index.html "$site/**/*.html"
