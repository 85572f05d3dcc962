#!/usr/bin/env bash
# The crates serde 1.0.229 and rmp-serde 1.3.1.
#
# Two values that survive by themselves cannot be read once they are inside a tagged or an untagged
# enum, which serde reads through a buffer.
#
# Seen: a flattened map with the key -1 fails with "expected field identifier", because the buffer
# passes on only some types of key. A unit struct fails in an untagged enum, because rmp-serde
# writes it as an empty array.
#
# Needs cargo. Everything is built in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
cargo init --quiet --vcs none --name buffered
cargo add --quiet serde@=1.0.229 --features derive
cargo add --quiet rmp-serde@=1.3.1
cat >src/main.rs <<'RUST'
use serde::{Deserialize, Serialize, de::DeserializeOwned};

#[derive(Serialize, Deserialize)]
struct Unit;

#[derive(Serialize, Deserialize)]
struct Flattened {
    #[serde(flatten)]
    map: std::collections::BTreeMap<i8, u8>,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "tag")]
enum Tagged {
    Only { field: Flattened },
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Only(Unit),
}

fn round_trip<T: Serialize + DeserializeOwned>(value: &T) -> Result<(), rmp_serde::decode::Error> {
    rmp_serde::from_slice::<T>(&rmp_serde::to_vec_named(value).unwrap()).map(drop)
}

fn main() {
    let field = Flattened { map: [(-1, 0)].into() };
    round_trip(&field).unwrap();
    println!("{}", round_trip(&Tagged::Only { field }).unwrap_err());
    round_trip(&Unit).unwrap();
    println!("{}", round_trip(&Untagged::Only(Unit)).unwrap_err());
}
RUST
cargo run --quiet
