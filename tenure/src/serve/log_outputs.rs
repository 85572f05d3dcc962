//! Parses `--log-outputs` and `--log-rotation-config-json`, in etcd's notation.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;

/// The default of `--log-outputs`, as in etcd. It stands for standard error.
pub(super) const DEFAULT_OUTPUTS: &str = "default";
/// The default of `--log-rotation-config-json`, as in etcd.
pub(super) const DEFAULT_ROTATION: &str =
    r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#;
const DEFAULT_MIB: u64 = 100;
/// The output that disables logging. If it is listed, all other outputs are ignored.
const NOWHERE: &str = "/dev/null";

/// A destination of log lines.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Output {
    Stderr,
    Stdout,
    File { path: PathBuf, rotation: Option<Rotation> },
}

/// The rotation policy of a log file: its size limit, and the retention of rotated files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Rotation {
    /// The size limit in bytes. The file is rotated before a line would make it larger.
    pub(super) file_bytes: u64,
    /// The maximum age of a rotated file, or `None` for no limit.
    pub(super) max_age: Option<Duration>,
    /// The maximum number of rotated files to keep, or `None` for no limit.
    pub(super) max_backups: Option<usize>,
}

/// Parses `list`, the value of `--log-outputs`. `rotation` is the value of
/// `--log-rotation-config-json`, or `None` if rotation is disabled.
pub(super) fn outputs(list: &str, rotation: Option<&str>) -> Result<Vec<Output>, String> {
    let mut names: Vec<&str> = list.split(',').collect();
    names.sort_unstable();
    names.dedup();
    if names.contains(&NOWHERE) {
        names = vec![NOWHERE];
    }
    if names.len() > 1 && names.contains(&DEFAULT_OUTPUTS) {
        return Err("--log-outputs: default cannot be combined with others".to_owned());
    }
    let is_file = |name: &&str| !["default", "stderr", "stdout"].contains(name);
    let files = names.iter().copied().filter(is_file).count();
    if rotation.is_some() && (files > 1 || files == 0 && names.len() == 1) {
        return Err("--log-outputs requires a single file path when --enable-log-rotation is set"
            .to_owned());
    }
    let rotation = rotation.map(read_rotation).transpose()?;
    let output = |name| match name {
        "default" | "stderr" => Ok(Output::Stderr),
        "stdout" => Ok(Output::Stdout),
        "" => Err("--log-outputs: empty file name".to_owned()),
        "systemd/journal" => {
            Err("--log-outputs: to log to the systemd journal, use `stderr`".to_owned())
        }
        path => Ok(Output::File { path: path.into(), rotation }),
    };
    names.into_iter().map(output).collect()
}

/// Parses `--log-rotation-config-json`. As in Go, keys are case-insensitive and unknown keys are
/// ignored.
fn read_rotation(json: &str) -> Result<Rotation, String> {
    let invalid = |why: &str| format!("--log-rotation-config-json: {why}");
    let settings: Value =
        serde_json::from_str(json).map_err(|error| invalid(&error.to_string()))?;
    let settings = settings.as_object().ok_or_else(|| invalid("expected an object"))?;
    let mut rotation = Rotation { file_bytes: DEFAULT_MIB << 20, max_age: None, max_backups: None };
    for (key, value) in settings {
        // Zero selects the default. Negative numbers are treated like zero.
        let number = || {
            let number =
                value.as_i64().ok_or_else(|| invalid(&format!("{key} must be a whole number")))?;
            Ok::<_, String>(u64::try_from(number).ok().filter(|number| *number > 0))
        };
        match key.to_ascii_lowercase().as_str() {
            "maxsize" => {
                rotation.file_bytes = number()?.unwrap_or(DEFAULT_MIB).saturating_mul(1 << 20);
            }
            "maxage" => {
                rotation.max_age =
                    number()?.map(|days| Duration::from_secs(days.saturating_mul(86_400)));
            }
            "maxbackups" => rotation.max_backups = number()?.map(|count| count as usize),
            "localtime" | "compress" if *value != Value::Bool(false) => {
                return Err(invalid(&format!("{key} is not supported yet")));
            }
            _ => {}
        }
    }
    Ok(rotation)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str) -> Output {
        Output::File { path: path.into(), rotation: None }
    }

    #[test]
    fn outputs_are_standard_streams_or_files() {
        for (list, expected) in [
            ("default", vec![Output::Stderr]),
            ("stderr,stderr", vec![Output::Stderr]),
            ("stdout,/var/log/a,stderr", vec![file("/var/log/a"), Output::Stderr, Output::Stdout]),
            ("stderr,/dev/null", vec![file("/dev/null")]),
        ] {
            assert_eq!(outputs(list, None), Ok(expected), "{list}");
        }
        for list in ["", "stderr,", "default,stderr", "default,a", "systemd/journal"] {
            assert!(outputs(list, None).is_err(), "{list:?}");
        }
    }

    #[test]
    fn rotation_applies_to_a_single_file() {
        let rotation = |json| match outputs("a,stderr", Some(json)).expect(json).remove(0) {
            Output::File { rotation, .. } => rotation.expect(json),
            other => panic!("{other:?}"),
        };
        let all = Rotation { file_bytes: 100 << 20, max_age: None, max_backups: None };
        for json in ["{}", DEFAULT_ROTATION, r#"{"maxsize":-1,"frob":"x"}"#] {
            assert_eq!(rotation(json), all, "{json}");
        }
        let day = Some(Duration::from_hours(24));
        let few = Rotation { file_bytes: 5 << 20, max_age: day, max_backups: Some(3) };
        assert_eq!(rotation(r#"{"MaxSize":5,"maxage":1,"maxbackups":3}"#), few);
        for json in
            ["", "x", "[]", r#"{"maxsize":"5"}"#, r#"{"maxsize":1.5}"#, r#"{"compress":true}"#]
        {
            assert!(outputs("a", Some(json)).is_err(), "{json}");
        }
        for list in ["default", "stderr", "a,b"] {
            assert!(outputs(list, Some("{}")).is_err(), "{list}");
        }
    }
}
