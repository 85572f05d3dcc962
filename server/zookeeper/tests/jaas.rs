//! Compares the parser of JAAS files with Java's, on generated files.

use std::fs;
use std::path::Path;
use std::process::Command;

use fastrand::Rng;
use tenure_zookeeper::JaasFile;

const FILES: usize = 20_000;
const PROPERTIES: [(&str, &str); 3] = [("secret", "s${x}"), ("a.b", "\"; "), ("empty", "")];

const SEPARATORS: [&str; 12] =
    [" ", " ", "\n", "\r\n", "\t", "\r", "\x0c", "/**/", "/*/\n;*/", "//;\n", "/;\r", "/\n;\n"];
const WORD_PARTS: [&str; 10] = ["a", "Z", "7", "$", "_", "*", "-", ".", "\u{e9}", "\u{4e2d}"];
const STRING_PARTS: [&str; 30] = [
    "a",
    "7",
    "0",
    " ",
    "'",
    ";",
    "}",
    "=",
    "//",
    "/*",
    "\u{e9}",
    "\\\"",
    "\\\\",
    "\\n",
    "\\a\\b",
    "\\f\\r\\t\\v",
    "\\q",
    "\\u0041",
    "\\1",
    "\\37",
    "\\47",
    "\\\n",
    "$",
    "${secret}",
    "${a.b}",
    "${empty}",
    "${/}",
    "${{secret}}",
    "${unset}",
    "${",
];
const MISTAKES: &str = "\"'\\/*{};=#@:,+-.1\n\r\0\u{7f}\u{85}\u{a0}\u{feff}";

fn pick<'a>(rng: &mut Rng, choices: &[&'a str]) -> &'a str {
    choices[rng.usize(..choices.len())]
}

fn join(rng: &mut Rng, parts: &[&str]) -> String {
    (0..rng.usize(..4)).map(|_| pick(rng, parts)).collect()
}

fn section(rng: &mut Rng, name: &str) -> Vec<String> {
    let mut tokens = vec![name.to_owned(), "{".to_owned()];
    for _ in 0..rng.usize(1..3) {
        tokens.push(pick(rng, &["x.DigestLoginModule", "\"x.Y$Z\""]).to_owned());
        let flags = ["required", "Requisite", "SUFFICIENT", "\"optional\""];
        tokens.push(pick(rng, &flags).to_owned());
        for _ in 0..rng.usize(..3) {
            let names = ["user_ann", "user_b-1.c", "\"user_d@e\"", "user_", "User_f", "debug"];
            let value = match rng.u8(..4) {
                0 => join(rng, &WORD_PARTS) + "w",
                _ => format!("\"{}\"", join(rng, &STRING_PARTS)),
            };
            tokens.extend([pick(rng, &names).to_owned(), "=".to_owned(), value]);
        }
        tokens.push(";".to_owned());
    }
    tokens.extend(["}".to_owned(), ";".to_owned()]);
    tokens
}

/// Returns a file that follows the grammar, except for up to two inserted or deleted characters.
fn generate(rng: &mut Rng) -> String {
    let names = ["Server", "Server", "\"Server\"", "'Server'", "server", "Client"];
    let mut characters = Vec::new();
    for _ in 0..rng.usize(1..3) {
        let name = pick(rng, &names);
        for token in section(rng, name) {
            characters.extend(token.chars().chain(pick(rng, &SEPARATORS).chars()));
        }
    }
    let mistakes: Vec<char> = MISTAKES.chars().collect();
    for _ in 0..rng.usize(..3) {
        let position = rng.usize(..characters.len());
        if rng.bool() {
            characters.remove(position);
        } else {
            characters.insert(position, mistakes[rng.usize(..mistakes.len())]);
        }
    }
    characters.into_iter().collect()
}

/// Returns the lines of `JaasUsers.java` for the files in `directory`.
fn read_with_java(directory: &Path) -> Vec<String> {
    let output = Command::new("java")
        .args(PROPERTIES.map(|(name, value)| format!("-D{name}={value}")))
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/JaasUsers.java"))
        .arg(directory)
        .arg(FILES.to_string())
        .output()
        .expect("Java 17 or later is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

/// Returns the users of a file in the format of `JaasUsers.java`.
fn read_with_tenure(text: &str) -> String {
    let hex =
        |text: &str| text.bytes().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
    let variable = |name: &str| Some(PROPERTIES.iter().find(|it| it.0 == name)?.1.to_owned());
    let users = JaasFile::parse(text).and_then(|file| file.sasl_users("Server", variable));
    let format = |(name, password): (String, String)| format!("{}={} ", hex(&name), hex(&password));
    users.unwrap_or_default().into_iter().map(format).collect()
}

#[test]
#[ignore = "needs Java"]
fn a_file_has_the_same_users_as_in_java() {
    let directory = tempfile::tempdir().expect("a directory can be created");
    let mut rng = Rng::with_seed(1);
    let texts: Vec<String> = (0..FILES).map(|_| generate(&mut rng)).collect();
    for (number, text) in texts.iter().enumerate() {
        fs::write(directory.path().join(number.to_string()), text).expect("it can be written");
    }
    let expected = read_with_java(directory.path());
    assert_eq!(expected.len(), FILES);
    let mut valid = 0;
    for (text, expected) in texts.iter().zip(expected) {
        // Java also refuses a file for the variables of options that a server does not use.
        if expected == "variable" {
            continue;
        }
        assert_eq!(read_with_tenure(text), expected, "{text:?}");
        valid += usize::from(!expected.is_empty());
    }
    assert!(valid > FILES / 10, "only {valid} files have users");
}
