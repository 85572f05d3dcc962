//! The syntax of the AWS CLI's files, which is that of Python's `configparser`.
//!
//! Amazon's SDK for Rust reads another dialect. It skips sections with quoted names, for example,
//! which would drop a private endpoint, and send the backup to Amazon.

use std::collections::BTreeMap;

/// The keys of a section, in lower case, with their values. A value includes the lines that are
/// nested below its key.
pub(super) type Section = BTreeMap<String, String>;

/// The section from which all others inherit their keys.
const DEFAULTS: &str = "DEFAULT";

/// Parses a file into its sections, by their headers. The error is the number of an invalid line.
pub(super) fn parse(text: &str) -> Result<BTreeMap<&str, Section>, usize> {
    let mut sections = BTreeMap::<&str, Section>::new();
    let mut header = None;
    // The latest key of the current section, and its indentation.
    let mut latest: Option<(String, usize)> = None;
    for (line, number) in text.lines().zip(1_usize..) {
        let content = line.trim();
        let indent = line.len() - line.trim_start().len();
        if content.is_empty() || content.starts_with(['#', ';']) {
            continue;
        }
        let section = header.and_then(|header| sections.get_mut(header)).ok_or(number);
        if let Some((key, key_indent)) = &latest
            && indent > *key_indent
        {
            let value = section?.entry(key.clone()).or_default();
            let has_nested_keys = value.is_empty() || value.starts_with('\n');
            if has_nested_keys && !content.contains('=') {
                return Err(number);
            }
            value.extend(["\n", content]);
        } else if let Some((name, _)) = content.strip_prefix('[').and_then(|it| it.rsplit_once(']'))
        {
            sections.entry(name).or_default();
            header = Some(name);
            latest = None;
        } else {
            let (key, value) = content.split_once(['=', ':']).ok_or(number)?;
            let key = key.trim().to_lowercase();
            section?.insert(key.clone(), value.trim().to_owned());
            latest = Some((key, indent));
        }
    }
    for (key, value) in sections.remove(DEFAULTS).unwrap_or_default() {
        for section in sections.values_mut() {
            section.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
    Ok(sections)
}

/// Returns the value of `key` among the nested lines of another key's `value`.
pub(super) fn nested<'a>(value: &'a str, key: &str) -> Option<&'a str> {
    let mut pairs = value.lines().filter_map(|line| line.split_once('='));
    pairs.rfind(|(name, _)| name.trim() == key).map(|(_, value)| value)
}
