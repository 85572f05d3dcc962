//! Finds a source snippet in a named function, regardless of the file and the surrounding code.

use std::ops::Range;

/// Returns the byte ranges in `text` at which `piece` occurs within the functions named `function`.
///
/// Spaces and line breaks are ignored, so that the source may be reformatted. If `piece` is `None`,
/// returns an empty range before the first statement of each such function.
pub fn find(text: &str, function: &str, piece: Option<&str>) -> Vec<Range<usize>> {
    let mut places: Vec<Range<usize>> = functions(text, function)
        .into_iter()
        .flat_map(|extent| {
            let source = &text[extent.clone()];
            let found = match piece {
                Some(piece) => occurrences(source, piece),
                None => body_start(source).map(|at| at..at).into_iter().collect(),
            };
            found.into_iter().map(move |place| extent.start + place.start..extent.start + place.end)
        })
        .collect();
    // A snippet in a function that is nested in another of the same name is found twice.
    places.sort_by_key(|place| (place.start, place.end));
    places.dedup();
    places
}

/// Returns the byte ranges of all functions with this name, from the line with `fn` to the closing
/// brace. Relies on rustfmt, which indents that brace like the first line.
fn functions(text: &str, name: &str) -> Vec<Range<usize>> {
    let sought = format!("fn {name}");
    let mut extents = Vec::new();
    let mut start = 0;
    for line in text.split_inclusive('\n') {
        let code = line.trim_start();
        let is_it = code.split_once(&sought).is_some_and(|(before, after)| {
            // A visibility such as `pub(in crate::tables)` has a space.
            let before = before.replace("(in ", "(");
            let is_modifier =
                |word: &str| matches!(word, "const" | "async") || word.starts_with("pub");
            before.split_whitespace().all(is_modifier) && after.starts_with(['(', '<'])
        });
        if is_it {
            let indent = &line[..line.len() - code.len()];
            let end = if line.trim_end().ends_with('}') {
                start + line.len()
            } else {
                let closing = format!("\n{indent}}}");
                text[start..].find(&closing).map_or(text.len(), |at| start + at + closing.len())
            };
            extents.push(start..end);
        }
        start += line.len();
    }
    extents
}

fn body_start(function: &str) -> Option<usize> {
    function.find("{\n").map(|at| at + 1)
}

fn occurrences(source: &str, piece: &str) -> Vec<Range<usize>> {
    let (letters, places) = squeeze(source);
    let (piece, _) = squeeze(piece);
    let found = letters.match_indices(&piece);
    found.map(|(at, _)| places[at]..places[at + piece.len() - 1] + 1).collect()
}

/// Returns `text` without whitespace, and the original position of each remaining byte.
fn squeeze(text: &str) -> (String, Vec<usize>) {
    let kept = || text.char_indices().filter(|(_, letter)| !letter.is_whitespace());
    let places = kept().flat_map(|(at, letter)| at..at + letter.len_utf8()).collect();
    (kept().map(|(_, letter)| letter).collect(), places)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "impl Node {
    pub(crate) fn step(&mut self) {
        if self.term < term {
            self.step_down();
        }
    }

    fn step_down(&mut self) {}

    pub(in crate::node) fn other(&self) {
        self.term
            .min(term)
    }
}

fn step<T>(term: T)
where
    T: Copy,
{
    less(self.term < term)
}
";

    fn found(function: &str, piece: Option<&str>) -> Vec<&'static str> {
        find(SOURCE, function, piece).into_iter().map(|place| &SOURCE[place]).collect()
    }

    #[test]
    fn snippet_is_found_only_in_its_function_ignoring_whitespace() {
        assert_eq!(found("step", Some("self.step_down();")), ["self.step_down();"]);
        assert_eq!(
            found("other", Some("self.term.min(term)")),
            ["self.term\n            .min(term)"]
        );
        assert!(found("other", Some("self.step_down();")).is_empty());
        assert_eq!(found("step", Some("self.term<term")).len(), 2, "two functions are called so");
        assert!(found("step_down", Some("term")).is_empty());
    }

    #[test]
    fn without_a_snippet_the_start_of_the_function_body_is_found() {
        let places = find(SOURCE, "step", None);
        let before: Vec<&str> =
            places.iter().map(|place| SOURCE[..place.start].lines().last().unwrap()).collect();
        assert_eq!(before, ["    pub(crate) fn step(&mut self) {", "{"]);
    }
}
