#!/usr/bin/env bash
# openraft 0.10.0-alpha.37 asks for its runtime crates with a caret requirement, which also matches
# their later releases. So a project that pins exactly this version gets openraft-rt 0.10.2 as soon
# as it has no lock file, and openraft itself then fails to compile.
#
# Seen: error[E0308] at `self.rx_notification.peek()`, which has become a future.
#
# Needs cargo. Everything is built in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir src
touch src/lib.rs
cat >Cargo.toml <<END
[package]
name = "probe"
edition = "2024"

[dependencies]
openraft = "=0.10.0-alpha.37"
openraft-rt = "=0.10.2"
openraft-rt-tokio = "=0.10.2"
END
cargo fetch --quiet
if cargo check --quiet --target-dir target 2>log; then echo "it compiles now" >&2 && exit 1; fi
grep -F 'rx_notification.peek()' log
# shellcheck disable=SC2016 # The backticks are part of Cargo's message.
grep -F 'could not compile `openraft`' log
