#!/usr/bin/env bash
# dev_image.sh: runs the manual's commands for a development node in a container. It needs a running Docker engine, the
# image `kluis` of deploy/image, and the free ports 7400 and 7443.
! docker container inspect kluis-dev &>/dev/null || { echo "a container named kluis-dev exists; remove it first"; exit 1; }
KV_WORK=$(mktemp -d) KV_SUFFIX=.vault.kluis.localhost KV_LOCATION=local
trap 'docker rm --force kluis-dev &>/dev/null; rm -rf "$KV_WORK"' EXIT
# shellcheck source=tests/conformance/checks.sh
source "$(dirname "$0")/checks.sh"
page=$here/../../client/docs/development-node.md
TMPDIR=$KV_WORK check "a development node in a container" recipe "In a container"
finish
