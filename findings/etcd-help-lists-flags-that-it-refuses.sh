#!/usr/bin/env bash
# etcd 3.7.3.
#
# `etcd --help` lists two flags that the same binary does not know: --discovery and
# --discovery-proxy. A command line that follows the help does not start, and a list of flags that
# is taken from the help is wrong.
#
# Seen: of all flags in the help, these two get "flag provided but not defined".
#
# Needs go. Everything is installed in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'chmod -R u+w "$work"; rm -rf "$work"' EXIT
cd "$work"
go mod init etcd >/dev/null 2>&1
go get go.etcd.io/etcd/server/v3@v3.7.3 >/dev/null 2>&1
go build -o server go.etcd.io/etcd/server/v3

unknown=()
for flag in $(./server --help 2>&1 | grep -oE '^\s+--[a-z0-9-]+'); do
    # With --version it reads its flags, and starts nothing.
    if [[ $(./server --version "$flag=1" 2>&1) == *'provided but not defined'* ]]; then
        unknown+=("$flag")
    fi
done
echo "listed, but unknown: ${unknown[*]}"
[[ ${unknown[*]} == '--discovery --discovery-proxy' ]]
