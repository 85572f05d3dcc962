//! The parser of `faults/*.fault`, the files that describe each fault and the edits that plant it.
//!
//! ```text
//! fault commit-by-counting
//! what  an entry of an earlier term is committed because a quorum has it (paper, figure 8)
//! rule  committed-on-quorum
//! in    raft::advance_commit_index
//! find  self.log.term_at(replicated) == Some(self.current_term())
//! put   ($on || $it)
//! ```
//!
//! `rule` names the rule that must find the fault while all other rules are off, or is `assertion`
//! for the members' own assertions. Only an unproven fault may lack it.
//!
//! An edit applies to the function that `in` names, in any file of that crate. `find` is a snippet
//! that must occur exactly once in the function; spaces and line breaks are ignored. `put` replaces
//! the snippet. In `put`, `$it` stands for the original snippet, and `$on` for the fault's switch:
//! while the switch is off, `put` must behave like the original. Without `find`, `put` is inserted
//! before the function's first statement.
//!
//! An indented line continues the previous line. A fault may have several edits; an edit without
//! `in` applies to the same function as the previous edit. Lines that begin with `#` are comments.
//!
//! A fault of whole servers may have a line like `needs Backup, Disaster(Forced)`. The search then
//! skips the seeds whose plan lacks one of these texts. For the other simulator, the line has
//! arguments of `tenure sim --set`, such as `needs replay-ms=100`, which apply to every seed.

use std::path::Path;

/// A known fault, and how to plant it.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Fault {
    /// The fault's theme: the name of the file that defines it, without the extension.
    pub theme: String,
    /// The fault's unique name.
    pub name: String,
    /// A one-line description of the bug.
    pub what: String,
    /// The rule that must find the fault. `None` for an unproven fault, which any rule may find.
    pub rule: Option<String>,
    /// The conditions under which the fault takes effect, from its `needs` line.
    pub needs: Vec<String>,
    /// The edits that plant the fault.
    pub edits: Vec<Edit>,
}

/// A source snippet and its replacement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Edit {
    /// The name of the crate's directory.
    pub in_crate: String,
    /// The name of the function that contains the snippet.
    pub function: String,
    /// The snippet to replace, or `None` to insert before the function's first statement.
    pub find: Option<String>,
    /// The replacement text. `$on` is already expanded, but `$it` is not.
    pub put: String,
}

/// Reads the faults of all `.fault` files in `directory`, in the order of the file names. Fails if
/// two faults have the same name, or one names no rule.
pub fn read_all(directory: &Path) -> Result<Vec<Fault>, String> {
    let entries = std::fs::read_dir(directory)
        .map_err(|error| format!("{}: {error}", directory.display()))?;
    let mut paths: Vec<_> = entries.filter_map(|entry| Some(entry.ok()?.path())).collect();
    paths.sort();
    let mut faults: Vec<Fault> = Vec::new();
    for path in
        paths.iter().filter(|path| path.extension().is_some_and(|extension| extension == "fault"))
    {
        for fault in read(path)? {
            if faults.iter().any(|other| other.name == fault.name) {
                return Err(format!("there are two faults {}", fault.name));
            }
            if fault.rule.is_none() {
                return Err(format!("{} does not name the rule that finds it", fault.name));
            }
            faults.push(fault);
        }
    }
    Ok(faults)
}

/// Reads the faults of one file.
pub fn read(path: &Path) -> Result<Vec<Fault>, String> {
    let text =
        std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let theme = path.file_stem().unwrap_or_default().to_string_lossy();
    parse(&theme, &text).map_err(|why| format!("{}: {why}", path.display()))
}

fn parse(theme: &str, text: &str) -> Result<Vec<Fault>, String> {
    let mut faults: Vec<Fault> = Vec::new();
    let mut place: Option<(String, String)> = None;
    let mut find: Option<String> = None;
    for (number, word, value) in fields(text) {
        let say = |why: &str| format!("line {number}: {why}");
        if word == "fault" {
            faults.push(Fault { theme: theme.into(), name: value, ..Fault::default() });
            (place, find) = (None, None);
            continue;
        }
        let fault = faults.last_mut().ok_or_else(|| say("there is no fault yet"))?;
        match word {
            "what" => fault.what = value,
            "rule" => fault.rule = Some(value),
            "needs" => fault.needs = value.split(", ").map(str::to_owned).collect(),
            "in" => {
                let (in_crate, function) =
                    value.split_once("::").ok_or_else(|| say("CRATE::FUNCTION is missing"))?;
                place = Some((in_crate.into(), function.into()));
            }
            "find" => find = Some(value),
            "put" => {
                let (in_crate, function) =
                    place.clone().ok_or_else(|| say("it is not said in which function"))?;
                if !value.contains("$on") {
                    return Err(say("the text has no $on: nothing would switch the fault off"));
                }
                let put = value.replace("$on", &format!("crate::planted::on(\"{}\")", fault.name));
                fault.edits.push(Edit { in_crate, function, find: find.take(), put });
            }
            _ => return Err(say(&format!("unknown word {word:?}"))),
        }
    }
    match faults.iter().find(|fault| fault.what.is_empty() || fault.edits.is_empty()) {
        Some(fault) => Err(format!("{} does not say what is wrong, or has no edit", fault.name)),
        None => Ok(faults),
    }
}

/// Splits a file into fields. Each field has its line number, its keyword, and the text after the
/// keyword, including all indented lines that follow.
fn fields(text: &str) -> Vec<(usize, &str, String)> {
    let mut fields: Vec<(usize, &str, String)> = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        if line.trim().is_empty() || line.starts_with('#') {
            continue;
        }
        match fields.last_mut() {
            Some((.., value)) if line.starts_with(' ') => {
                value.push('\n');
                value.push_str(line.trim());
            }
            _ => {
                let (word, value) = line.split_once(' ').unwrap_or((line, ""));
                fields.push((number, word, value.trim().to_owned()));
            }
        }
    }
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# why\nfault one\nwhat  it is wrong\nrule  calm\nneeds A, B(C)\n\
                        in    raft::step\nfind  a\n      b\nput   ($on || $it)\n\
                        put   if $on {\n          return;\n      }\n";

    #[test]
    fn fault_definition_is_parsed() {
        let faults = parse("theme", TEXT).unwrap();
        assert_eq!(faults.len(), 1);
        let Fault { theme, name, what, rule, needs, edits } = &faults[0];
        assert_eq!(rule.as_deref(), Some("calm"));
        assert_eq!(*needs, ["A", "B(C)"]);
        assert_eq!((theme.as_str(), name.as_str(), what.as_str()), ("theme", "one", "it is wrong"));
        let edit = |find: Option<&str>, put: &str| Edit {
            in_crate: "raft".into(),
            function: "step".into(),
            find: find.map(str::to_owned),
            put: put.into(),
        };
        let first = edit(Some("a\nb"), "(crate::planted::on(\"one\") || $it)");
        let second = edit(None, "if crate::planted::on(\"one\") {\nreturn;\n}");
        assert_eq!(*edits, [first, second]);
    }

    #[test]
    fn malformed_fault_definition_is_rejected() {
        for text in [
            TEXT.replace("$on", "true"),
            TEXT.replace("put ", "pat "),
            TEXT.replace("what  it is wrong\n", ""),
            TEXT.replace("fault one\n", ""),
            TEXT.replace("raft::step", "step"),
            TEXT.replace("in    raft::step\n", ""),
        ] {
            assert!(parse("theme", &text).is_err(), "{text}");
        }
    }
}
