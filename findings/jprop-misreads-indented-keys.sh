#!/usr/bin/env bash
# jprop 0.2.0, a Rust parser of Java's properties files, and Java 17.
#
# Java skips spaces, tabs and form feeds before a key. jprop skips spaces, but takes a leading tab
# for the end of an empty key. So a zoo.cfg that is indented with tabs loses those settings, without
# an error.
#
# Seen: for a tab and `tickTime=2000`, Java has the key "tickTime". jprop has the key "", with the
# value "tickTime=2000". With a space instead of the tab, both agree.
#
# Needs cargo and java. Everything is installed in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
printf '\ttickTime=2000\n' >tab.cfg
printf ' tickTime=2000\n' >space.cfg
cargo init --quiet --name read --vcs none
cargo add --quiet jprop@=0.2.0
cat >src/main.rs <<'END'
fn main() {
    for name in ["space.cfg", "tab.cfg"] {
        let bytes = std::fs::read(name).unwrap();
        for (key, value) in jprop::parse_bytes_iso_8859_1_to_vec(bytes).unwrap() {
            print!("[{key}|{value}]");
        }
    }
}
END
cat >Read.java <<'END'
public class Read {
    public static void main(String[] arguments) throws Exception {
        for (String name : new String[] {"space.cfg", "tab.cfg"}) {
            var properties = new java.util.Properties();
            properties.load(new java.io.FileInputStream(name));
            properties.forEach((key, value) -> System.out.print("[" + key + "|" + value + "]"));
        }
    }
}
END
java=$(java Read.java)
jprop=$(CARGO_TARGET_DIR=target cargo run --quiet)
echo "Java: $java; jprop: $jprop"
[[ $java = '[tickTime|2000][tickTime|2000]' && $jprop = '[tickTime|2000][|tickTime=2000]' ]]
