//! Checks the style of comments and documents: their width, and how doc comments begin. rustfmt
//! formats neither.

use std::fs;

use crate::root;

/// The maximum width of a line, in characters.
const MAX_COLUMNS: usize = 100;
/// The words with which a doc comment must not begin, because they do not name its subject.
const VAGUE_OPENINGS: [&str; 6] = ["What", "That", "Those", "It", "Its", "So"];
/// The directories whose files are not written by hand, besides the hidden ones.
const NOT_HANDWRITTEN: [&str; 3] = ["generated", "node_modules", "target"];

/// Returns the path and the text of each handwritten file with `extension` in the repository, also
/// outside the workspace's crates.
fn handwritten_files(extension: &str) -> Vec<(String, String)> {
    let root = root();
    let mut files = Vec::new();
    let mut directories = vec![root.clone()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).expect("a directory of the repository can be read") {
            let entry = entry.expect("an entry can be read");
            let name = entry.file_name().to_string_lossy().into_owned();
            let path = entry.path();
            if name.starts_with('.') || NOT_HANDWRITTEN.contains(&name.as_str()) {
                continue;
            }
            if path.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|it| it == extension) {
                let file = path.strip_prefix(&root).expect("below the root").display().to_string();
                files.push((file, fs::read_to_string(path).expect("the file is text")));
            }
        }
    }
    files.sort();
    files
}

/// Whether `line` is too wide, and could be wrapped. A link that is alone on its line cannot.
fn needs_wrapping(line: &str) -> bool {
    // Markers of comments, lists and quotations have no letters. `[label]:` must stay with its URL.
    let is_marker = |word: &&str| !word.contains(char::is_alphabetic) || word.ends_with("]:");
    let words: Vec<&str> = line.split_whitespace().skip_while(is_marker).collect();
    let is_lone_link = matches!(words[..], [word] if word.contains("](") || word.contains("://"));
    line.chars().count() > MAX_COLUMNS && !is_lone_link
}

/// Returns the numbers of the lines of Rust `source` that have a comment and need wrapping.
fn wide_comments(source: &str) -> Vec<usize> {
    let has_comment = |line: &str| line.starts_with("//") || line.contains(" //");
    let lines = source.lines().zip(1..);
    lines.filter(|(line, _)| has_comment(line) && needs_wrapping(line)).map(|(_, at)| at).collect()
}

/// Returns the numbers of the lines of a Markdown `page` that need wrapping. Code blocks, tables,
/// headings and HTML are exempt.
fn wide_prose(page: &str) -> Vec<usize> {
    let mut found = Vec::new();
    let mut is_code = false;
    for (line, at) in page.lines().zip(1..) {
        let text = line.trim_start();
        if text.starts_with("```") {
            is_code = !is_code;
        } else if !is_code && !text.starts_with(['|', '#', '<']) && needs_wrapping(line) {
            found.push(at);
        }
    }
    found
}

/// Returns the numbers of the lines of Rust `source` at which a doc comment begins with one of the
/// `VAGUE_OPENINGS`.
fn vague_doc_comments(source: &str) -> Vec<usize> {
    let mut found = Vec::new();
    let mut previous = "";
    for (line, at) in source.lines().map(str::trim_start).zip(1..) {
        if let Some((marker @ ("///" | "//!"), text)) = line.split_once(' ')
            && !previous.starts_with(marker)
            && let Some(first_word) = text.split([' ', ',', '\'']).next()
            && VAGUE_OPENINGS.contains(&first_word)
        {
            found.push(at);
        }
        previous = line;
    }
    found
}

/// Applies `check` to all handwritten files with `extension`, and returns one `file:line` per line
/// for its findings.
fn findings(extension: &str, check: fn(&str) -> Vec<usize>) -> String {
    let mut found = Vec::new();
    for (file, text) in handwritten_files(extension) {
        found.extend(check(&text).into_iter().map(|line| format!("{file}:{line}")));
    }
    found.join("\n")
}

#[test]
fn comments_fit_in_100_columns() {
    let full = "→".repeat(97);
    let example = format!("// {full}\n/// {full}\nf(); // {full}\n// https://{full}");
    assert_eq!(wide_comments(&example), [2, 3]);
    let found = findings("rs", wide_comments);
    assert!(found.is_empty(), "wrap these comments:\n{found}");
}

#[test]
fn prose_fits_in_100_columns() {
    let wide = "x".repeat(101);
    let example =
        format!("```\n{wide}\n```\n| {wide} |\n# {wide}\n- [a]({wide})\nSee [a]({wide})\n{wide}");
    assert_eq!(wide_prose(&example), [7, 8]);
    let found = findings("md", wide_prose);
    assert!(found.is_empty(), "wrap these lines:\n{found}");
}

#[test]
fn doc_comments_begin_with_their_subject() {
    let example = "/// Its size.\nconst A: u8 = 1;\n/// Items.\n/// It is sorted.";
    assert_eq!(vague_doc_comments(example), [1]);
    let found = findings("rs", vague_doc_comments);
    assert!(found.is_empty(), "name the subject instead of {VAGUE_OPENINGS:?}:\n{found}");
}
