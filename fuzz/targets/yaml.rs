//! Fuzzes the parser of the YAML configuration file, and of the values of etcd's flags in it.
#![no_main]
#![allow(dead_code, reason = "of the flags, only what the file needs is used")]

use libfuzzer_sys::fuzz_target;

#[path = "../../tenure/src/serve/config_file.rs"]
mod config_file;
#[path = "../../tenure/src/serve/etcd_flags.rs"]
mod etcd_flags;
#[path = "../../tenure/src/serve/go.rs"]
mod go;
#[path = "../../tenure/src/serve/log_outputs.rs"]
mod log_outputs;
#[path = "../../tenure/src/serve/yaml.rs"]
mod yaml;

fuzz_target!(|bytes: &[u8]| {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    for (name, value) in
        config_file::read(text, &|name| etcd_flags::EtcdFlag::from_name(name).is_some())
            .unwrap_or_default()
            .flags
    {
        if let Some(flag) = etcd_flags::EtcdFlag::from_name(&name) {
            let _ = flag.read(&value);
        }
    }
});
