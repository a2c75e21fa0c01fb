#!/usr/bin/env bash
# Generates crates/api/openapi.json after a change of the native API.
set -euo pipefail
cd "$(dirname "$0")/.."

OPENAPI_OUTPUT=$PWD/crates/api/openapi.json \
    cargo test --quiet --locked --package mainstay-http --lib the_committed_document
