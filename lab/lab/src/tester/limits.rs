//! The limits on the size of a recording whose content comes from a tested program.

/// The approximate maximum size of each list in a page, in bytes.
const MAX_LIST_BYTES: usize = 3 << 20;
/// The size that is assumed for an element of a list, besides its texts. It also limits the number
/// of elements to what a browser draws without delay.
const ELEMENT_BYTES: usize = 200;

/// Converts as many of the last `items` as fit in a list. `convert` also returns the size of an
/// element's texts. Returns the omitted items, and the elements.
pub(super) fn newest<T, U>(items: &[T], convert: impl Fn(&T) -> (U, usize)) -> (&[T], Vec<U>) {
    let mut elements = Vec::new();
    let mut total_bytes = 0;
    for (element, bytes) in items.iter().rev().map(convert) {
        elements.push(element);
        total_bytes += ELEMENT_BYTES + bytes;
        if total_bytes > MAX_LIST_BYTES {
            break;
        }
    }
    elements.reverse();
    (&items[..items.len() - elements.len()], elements)
}

/// Returns the maximum size of `text` as a JSON string in a script element, in bytes.
pub(super) fn escaped_bytes(text: &str) -> usize {
    let size = |byte| match byte {
        ..b' ' | b'<' => r"\u003c".len(),
        b'"' | b'\\' => 2,
        _ => 1,
    };
    text.bytes().map(size).sum::<usize>() + r#""","#.len()
}

/// Shortens `text` to about `max_chars` characters. Removes its middle, because the end of a stack
/// trace or of a message is as informative as its beginning.
pub(super) fn clip(text: &str, max_chars: usize) -> String {
    if text.len() <= max_chars {
        return text.to_owned();
    }
    let mut offsets = text.char_indices().map(|(offset, _)| offset);
    match (offsets.nth(max_chars / 2), offsets.nth_back(max_chars / 2)) {
        (Some(head), Some(tail)) => format!("{}…{}", &text[..head], &text[tail..]),
        _ => text.to_owned(),
    }
}
