//! Compares the reading of `zoo.cfg` with Java's, on generated files.

use std::fs;
use std::process::Command;

use fastrand::Rng;
use tenure_zookeeper::site::ZooCfg;

const FILES: usize = 20_000;
/// The pieces of a file, separated by `|`.
const PIECES: &str = "a|a|b|key|7|=|=|:| | |\t|\x0c|\n|\n|\r\n|\r|#|!|\\|\\\\|\\\n|\\\r\n|\\t|\\n|\\f|\
                      \\=|\\ |\\:|\\q|\\u00e9|\u{e9}|\"|$";

/// Prints the trimmed entries of each file on one line, as the code units of their characters.
const JAVA: &str = r#"
import java.io.*;
import java.util.*;

public class Read {
    static String units(String text) {
        return Arrays.toString(text.chars().toArray());
    }

    public static void main(String[] arguments) throws Exception {
        for (int number = 0; number < Integer.parseInt(arguments[1]); number++) {
            var properties = new Properties();
            try (var input = new FileInputStream(arguments[0] + "/" + number)) {
                properties.load(input);
            }
            var entries = new TreeMap<String, String>();
            properties.forEach((key, value) -> entries.put(((String) key).trim(), ((String) value).trim()));
            // Which of two keys that differ only in spaces counts is not defined.
            boolean isAmbiguous = entries.size() < properties.size();
            // A lone backslash at the end of a file is an entry to Java.
            isAmbiguous |= "".equals(entries.get(""));
            var line = new StringBuilder();
            entries.forEach((key, value) -> line.append(units(key) + units(value)));
            System.out.println(isAmbiguous ? "ambiguous" : line);
        }
    }
}"#;

fn units(text: &str) -> String {
    format!("{:?}", text.encode_utf16().collect::<Vec<_>>())
}

#[test]
#[ignore = "needs Java"]
fn a_file_is_read_as_java_reads_it_or_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |number: usize| directory.path().join(number.to_string());
    let pieces: Vec<&str> = PIECES.split('|').collect();
    let mut rng = Rng::with_seed(1);
    for number in 0..FILES {
        let count = rng.usize(..16);
        let text: String = (0..count).map(|_| pieces[rng.usize(..pieces.len())]).collect();
        fs::write(path(number), text).expect("a file");
    }
    let source = directory.path().join("Read.java");
    fs::write(&source, JAVA).expect("a file");
    let mut java = Command::new("java");
    let output = java.arg(source).arg(directory.path()).arg(FILES.to_string()).output();
    let expected = String::from_utf8(output.expect("Java runs").stdout).expect("text");
    assert_eq!(expected.lines().count(), FILES);

    let mut refused = Vec::new();
    let mut misread = Vec::new();
    for (number, expected) in expected.lines().enumerate().filter(|(_, it)| *it != "ambiguous") {
        let text = fs::read_to_string(path(number)).expect("a file");
        let Ok(file) = ZooCfg::read(&path(number)) else {
            refused.push(text);
            continue;
        };
        let found: String =
            file.entries().iter().map(|(key, it)| units(key) + &units(it)).collect();
        if found != expected {
            misread.push(text);
        }
    }
    for (what, mut texts, max) in [("misread", misread, 0), ("refused", refused, 0)] {
        texts.sort_by_key(String::len);
        let count = texts.len();
        texts.dedup();
        texts.truncate(40);
        assert!(count <= max, "{count} files are {what}, such as {texts:?}");
    }
}
