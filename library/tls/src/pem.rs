//! A PEM parser that finds the same blocks as Go's. Operators retire a CA in a bundle by commenting
//! out its first line, so a block that Go skips must be skipped here too.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// A block of a PEM file.
#[derive(PartialEq, Eq, Debug)]
pub struct Block {
    /// The text after `BEGIN`, such as `CERTIFICATE`.
    pub label: String,
    /// The decoded body.
    pub contents: Vec<u8>,
}

/// Returns the well-formed PEM blocks in `text`. All other text is skipped, as are the headers of a
/// block.
pub fn blocks(text: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut open = None::<(&str, String)>;
    for line in text.lines().map(|line| line.trim_end_matches([' ', '\t'])) {
        let label_after = |prefix| line.strip_prefix(prefix)?.strip_suffix("-----");
        if let Some(label) = label_after("-----BEGIN ") {
            open = Some((label, String::new()));
        } else if line.starts_with("-----END ") {
            if let Some((label, body)) = open.take()
                && label_after("-----END ") == Some(label)
                && let Ok(contents) = STANDARD.decode(body)
            {
                blocks.push(Block { label: label.to_owned(), contents });
            }
        } else if let Some((_, body)) = &mut open
            && !(body.is_empty() && line.contains(':'))
        {
            body.extend(line.split([' ', '\t']));
        }
    }
    blocks
}

/// Encodes `contents` as a PEM block with this label.
pub fn to_pem(label: &str, contents: &[u8]) -> String {
    let lines: Vec<_> = contents.chunks(48).map(|line| STANDARD.encode(line)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Appends an unusual or malformed PEM block to a valid one, and checks that the parser accepts
    /// it in exactly the cases in which etcd 3.7.3 accepts it in a CA file.
    #[test]
    fn pem_blocks_are_parsed_as_in_go() {
        let block = "-----BEGIN A B-----\nYW\nJj\n-----END A B-----\n";
        let expected = Block { label: "A B".to_owned(), contents: b"abc".to_vec() };
        for (second, count) in [
            (format!("text\n{block}"), 2),
            (block.replace('\n', " \r\n"), 2),
            (block.replace("\nYW", "\nComment: x\n\n YW"), 2),
            (format!("{}\n{block}", &block[..22]), 2),
            (block.replace('\n', "\r\r\n"), 1),
            (format!("#{block}"), 1),
            (format!(" {block}"), 1),
            (block.replace('\n', "\n# "), 1),
            (block.replace("END A", "END C"), 1),
            (block[..22].to_owned(), 1),
        ] {
            let found = blocks(&format!("{block}{second}"));
            assert!(found.len() == count && found.iter().all(|it| *it == expected), "{second}");
        }
    }
}
