//! Checks that links in the documents resolve, and that quoted messages and counts match the
//! source.

use std::fs;
use std::path::Path;

use crate::{PRODUCTS, code_lines, files_below, root, rust_files};

/// Returns the URL fragment of a Markdown heading.
fn anchor(heading: &str) -> String {
    let kept = heading
        .trim_start_matches('#')
        .trim()
        .chars()
        .filter(|it| it.is_alphanumeric() || " -_".contains(*it));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

#[test]
fn every_link_has_a_target() {
    let top = ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md"]
        .map(|name| root().join(name));
    let products = PRODUCTS.map(|product| root().join(product).join("README.md"));
    let mut broken = Vec::new();
    for page in files_below(&root().join("docs")).into_iter().chain(top).chain(products) {
        // Images are not UTF-8, and count as empty.
        let text = fs::read_to_string(&page).unwrap_or_default();
        let prose: String = text.split("```").step_by(2).collect();
        let links = prose.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            let has_heading = |text: String| {
                text.lines().any(|line| line.starts_with('#') && anchor(line) == wanted)
            };
            if !target.exists()
                || !wanted.is_empty() && !fs::read_to_string(target).is_ok_and(has_heading)
            {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn the_texts_of_the_troubleshooting_page_are_in_the_source() {
    let sources = rust_files().into_iter().filter(|(file, _)| file.contains("/src/"));
    // Join the string literals that are continued with a backslash.
    let source: String = sources
        .map(|(_, text)| text.split("\\\n").map(str::trim_start).collect::<String>())
        .collect();
    let page =
        fs::read_to_string(root().join("docs/operate/troubleshooting.md")).expect("the page");
    let texts: Vec<&str> =
        page.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect();
    let missing: Vec<_> = texts.iter().filter(|text| !source.contains(**text)).collect();
    assert!(!texts.is_empty() && missing.is_empty(), "{missing:?}");
}

/// An error or log message that mentions a library option must take its name from `OptionNames` or
/// `TlsOptionNames`. If the message hard-coded the Rust field name, the server's users would see
/// that name instead of their command-line flag.
#[test]
fn no_message_spells_out_the_field_of_an_option() {
    /// The files that define the default name of each option, and so may spell out its field.
    const DEFAULTS: [&str; 2] =
        ["library/replica/src/options/names.rs", "library/net/src/tls_settings.rs"];
    // A path that a parenthesis follows is a function, which is called or passed as an argument.
    let is_field = |rest: &str| {
        let after = rest.trim_start_matches(|it: char| it.is_ascii_lowercase() || it == '_');
        !after.starts_with(['(', ')']) && !rest.starts_with(char::is_uppercase)
    };
    let mut found = Vec::new();
    for (file, source) in rust_files() {
        if !file.contains("/src/") || file.ends_with("tests.rs") || DEFAULTS.contains(&&*file) {
            continue;
        }
        for (line, text) in code_lines(&source).take_while(|(_, text)| *text != "mod tests {") {
            for prefix in ["Options::", "TlsSettings::", "TlsProtocol::"] {
                if text.split(prefix).skip(1).any(is_field) {
                    found.push(format!("{file}:{line}: {}", text.trim()));
                }
            }
        }
    }
    assert!(found.is_empty(), "take these names from `OptionNames`:\n{}", found.join("\n"));
}

#[test]
fn the_counts_in_the_readme_are_those_that_the_tests_enforce() {
    let read = |path: &Path| fs::read_to_string(root().join(path)).expect("a file");
    let readme = read("README.md".as_ref()).replace('\n', " ");
    let faults = |directory: &str, extension: &str| -> usize {
        let files = files_below(&root().join("tests/planted").join(directory)).into_iter();
        let files = files.filter(|file| file.extension().is_some_and(|it| it == extension));
        files
            .map(|file| read(&file).lines().filter(|line| line.starts_with("fault ")).count())
            .sum()
    };
    let script = read("tests/upstream/test_upstream.py".as_ref());
    let passed = |suite: &str| -> String {
        let (_, rest) =
            script.split_once(&format!("\"{suite}\": ")).expect("an entry of MIN_PASSED");
        rest.chars().take_while(char::is_ascii_digit).collect()
    };
    let excluded = read("tests/upstream/excluded/e2e.tsv".as_ref());
    let names = excluded.lines().filter_map(|line| line.split('\t').next());
    let excluded = names.filter(|name| name.starts_with("Test") && !name.contains('/')).count();
    for claim in [
        format!("{} planted bugs", faults("faults", "fault") + faults("servers", "fault")),
        format!("miss {} others", faults("faults", "txt") + faults("servers", "txt")),
        format!("passes {} of", passed("common")),
        format!("and {} end-to-end tests; {excluded} more", passed("e2e")),
        format!("the {} storage tests", passed("kubernetes")),
    ] {
        assert!(readme.contains(&claim), "README.md should say: {claim}");
    }
    let evidence = read("docs/reference/evidence.md".as_ref());
    for directory in ["faults", "servers"] {
        for claim in [
            format!("{} planted faults", faults(directory, "fault")),
            format!("misses [{} others]", faults(directory, "txt")),
        ] {
            assert!(evidence.contains(&claim), "docs/reference/evidence.md should say: {claim}");
        }
    }
}
