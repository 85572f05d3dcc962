#!/usr/bin/env bash
# aws-config 1.8.18 (Amazon's SDK for Rust), and the AWS CLI 1.42.0.
#
# The SDK skips a section of the config file whose name is quoted, and returns no error. The CLI
# reads such sections, and `aws configure` writes one for a name with a space. If the credentials
# file has the same profile, the SDK finds that profile, but without its private endpoint.
#
# Seen: for [profile "own"], the CLI prints the endpoint http://store.test. The SDK prints
# 'own: key Some("id"), endpoint None', and 'my own: missing' for the profile that the CLI wrote.
#
# Needs cargo, and python3 with venv. Everything is installed in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
export AWS_CONFIG_FILE=$work/config AWS_SHARED_CREDENTIALS_FILE=$work/credentials
printf '[profile "own"]\nendpoint_url = http://store.test\n' >config
printf '[own]\naws_access_key_id = id\n' >credentials

python3 -m venv python
python/bin/pip install --quiet --no-compile awscli==1.42.0
python/bin/aws configure set endpoint_url http://store.test --profile 'my own'
cat config
for profile in own 'my own'; do
    python/bin/aws configure get endpoint_url --profile "$profile" | grep -x http://store.test
done

mkdir src
cat >Cargo.toml <<'END'
[package]
name = "profiles"
edition = "2024"

[dependencies]
aws-config = { version = "=1.8.18", default-features = false }
# That release does not compile with the newest versions of its parts.
aws-credential-types = { version = "=1.2.14", default-features = false }
aws-runtime = { version = "=1.7.5", default-features = false }
aws-sdk-sts = { version = "=1.107.0", default-features = false }
aws-sigv4 = { version = "=1.4.5", default-features = false }
aws-smithy-async = { version = "=1.2.14", default-features = false }
aws-smithy-http = { version = "=0.63.6", default-features = false }
aws-smithy-json = { version = "=0.62.7", default-features = false }
aws-smithy-observability = { version = "=0.2.6", default-features = false }
aws-smithy-query = { version = "=0.60.15", default-features = false }
aws-smithy-runtime = { version = "=1.11.3", default-features = false }
aws-smithy-runtime-api = { version = "=1.12.3", default-features = false }
aws-smithy-runtime-api-macros = { version = "=1.0.0", default-features = false }
aws-smithy-schema = { version = "=0.1.0", default-features = false }
aws-smithy-types = { version = "=1.5.0", default-features = false }
aws-smithy-xml = { version = "=0.60.15", default-features = false }
aws-types = { version = "=1.3.16", default-features = false }
futures-executor = "0.3"

[profile.dev]
debug = false
END
cat >src/main.rs <<'END'
fn main() {
    let (file_system, environment, files) = Default::default();
    let loading = aws_config::profile::load(&file_system, &environment, &files, None);
    let profiles = futures_executor::block_on(loading).unwrap();
    for name in ["own", "my own"] {
        let Some(profile) = profiles.get_profile(name) else {
            println!("{name}: missing");
            continue;
        };
        let key = profile.get("aws_access_key_id");
        println!("{name}: key {key:?}, endpoint {:?}", profile.get("endpoint_url"));
    }
}
END
cargo run --quiet | tee seen
diff seen - <<'END'
own: key Some("id"), endpoint None
my own: missing
END
