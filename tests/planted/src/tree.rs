//! Creates a copy of the source tree, plants all faults in it, and builds it once.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::fault::{self, Edit, Fault};
use crate::place;

/// The environment variable that names the fault to enable.
pub const VARIABLE: &str = "TENURE_PLANTED";
/// The name of the copy's binary. It differs from the name of the released binary, because both are
/// built in the same target directory.
const BINARY: &str = "tenure-planted";

/// The name of the copy's binary for the simulator of whole servers.
const SERVERS_BINARY: &str = "tenure-server-sim-planted";

/// The name of the copy's binary for `tests/faults`, which is a real server.
const REAL_BINARY: &str = "tenure-planted-server";

/// The crates that the simulators link but hardly run: TLS, the JSON gateway and the migration.
/// Leaving them unoptimized shortens the build.
const UNOPTIMIZED: [&str; 13] = [
    "aws-lc-rs",
    "aws-lc-sys",
    "axum",
    "axum-core",
    "num-bigint",
    "prost-reflect",
    "prost-types",
    "rustls",
    "rustls-webpki",
    "tenure-migrate",
    "tenure-tls",
    "tenure-workbench",
    "x509-parser",
];

/// The source of the module `planted`, which is added to each crate that has planted faults.
const SWITCH: &str = "//! Which of the planted faults is on.

use std::sync::OnceLock;

/// Whether the fault `name` is on in this process.
pub(crate) fn on(name: &str) -> bool {
    static PLANTED: OnceLock<Option<String>> = OnceLock::new();
    PLANTED.get_or_init(|| std::env::var(\"TENURE_PLANTED\").ok()).as_deref() == Some(name)
}
";

/// The `[dependencies]` section of the manifest of the copy's binary.
const DEPENDENCIES: &str = "[dependencies]
anyhow.workspace = true
axum.workspace = true
clap.workspace = true
mimalloc.workspace = true
tenure-grader.workspace = true
tenure-lab.workspace = true
tenure-sim.workspace = true
tokio.workspace = true
";

/// The `main.rs` of the copy's binary, which has only the commands `sim` and `lab`.
const MAIN: &str = "
// The laboratory needs one module of the console, which depends on the whole client.
extern crate self as tenure_console;

mod lab;
#[path = \"../../client/console/src/local_page.rs\"]
mod local_page;
#[path = \"../../client/ctl/src/quote.rs\"]
mod quote;
mod sim;
#[path = \"../../client/ctl/src/stdout.rs\"]
mod stdout;
#[path = \"../../client/ctl/src/terminal.rs\"]
mod terminal;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(clap::Parser)]
enum Command {
    Sim(sim::SimArguments),
    Lab(lab::LabArguments),
}

fn main() -> std::process::ExitCode {
    match clap::Parser::parse() {
        Command::Sim(arguments) => sim::main(&arguments),
        Command::Lab(arguments) => lab::main(&arguments),
    }
}
";

/// The version of the files from which the copy is made.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Source {
    /// The files in the working tree, except for those that git ignores.
    WorkingTree,
    /// The last commit.
    Head,
}

/// The simulator that searches for the faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Simulator {
    /// `tenure sim`, which runs replicas.
    Core,
    /// `tenure-server-sim`, which runs whole servers.
    Servers,
}

impl Simulator {
    /// Both simulators.
    pub const ALL: [Simulator; 2] = [Simulator::Core, Simulator::Servers];

    /// The file name of this simulator's binary with the planted faults.
    pub fn binary(self) -> &'static str {
        match self {
            Simulator::Core => BINARY,
            Simulator::Servers => SERVERS_BINARY,
        }
    }

    /// Returns this simulator's command-line arguments for the `needs` and the `rule` of a fault.
    pub fn arguments_for(self, fault: &Fault) -> Vec<&str> {
        let flag = match self {
            Simulator::Core => "--set",
            Simulator::Servers => "--having",
        };
        let needs = fault.needs.iter().flat_map(|need| [flag, need]);
        needs.chain(fault.rule.iter().flat_map(|rule| ["--only-rule", rule])).collect()
    }

    /// The directory of this simulator's faults, relative to the root of the repository.
    pub fn faults(self) -> &'static str {
        match self {
            Simulator::Core => "tests/planted/faults",
            Simulator::Servers => "tests/planted/servers",
        }
    }
}

/// Reads the faults of both simulators, except for the unproven ones.
pub fn proven_faults(root: &Path) -> Result<Vec<Fault>, String> {
    let mut faults = Vec::new();
    for simulator in Simulator::ALL {
        faults.extend(fault::read_all(&root.join(simulator.faults()))?);
    }
    Ok(faults)
}

/// Copies the tree below `root` into `target_dir`, plants the faults, and builds `simulators` in
/// the copy. Returns the directory of the binaries.
pub fn build(
    root: &Path,
    target_dir: &Path,
    source: Source,
    simulators: &[Simulator],
    faults: &[Fault],
) -> Result<PathBuf, String> {
    let mut files = read_tree(root, source)?;
    plant(&mut files, faults)?;
    keep_simulator_only(&mut files)?;
    rename_server_simulator(&mut files);
    mark_version(&mut files)?;
    let tree = target_dir.join("planted/tree");
    write_tree(&tree, &files)?;
    let mut cargo = cargo_build(&tree, target_dir);
    cargo.arg("--profile=simulation");
    // Always selecting both packages gives their dependencies the same features, so that the two
    // simulators share one build.
    cargo.args(["--package", "tenure-workbench", "--package", "tenure-server-sim"]);
    cargo.args(simulators.iter().flat_map(|simulator| ["--bin", simulator.binary()]));
    for package in UNOPTIMIZED {
        cargo.args(["--config", &format!("profile.simulation.package.{package}.opt-level=0")]);
    }
    run(cargo, &tree).map(|()| target_dir.join("simulation"))
}

/// Copies the tree like [`build`], but for a real server. Returns the copy's directory.
pub fn copy(
    root: &Path,
    target_dir: &Path,
    source: Source,
    faults: &[Fault],
) -> Result<PathBuf, String> {
    let mut files = read_tree(root, source)?;
    plant(&mut files, faults)?;
    let manifest = self::source(&files, "tenure/Cargo.toml");
    let manifest = manifest.replacen("[package]", "[package]\nautobins = false", 1);
    let manifest = manifest.replacen("default-run = \"tenure\"\n", "", 1);
    let binary = format!("\n[[bin]]\nname = \"{REAL_BINARY}\"\npath = \"src/main.rs\"\n");
    files.insert("tenure/Cargo.toml".to_owned(), (manifest + &binary).into());
    mark_version(&mut files)?;
    let tree = target_dir.join("planted/whole-tree");
    write_tree(&tree, &files).map(|()| tree)
}

/// Builds the server in `tree`, which [`copy`] has made, as `cargo dev` does. Returns its path.
pub fn build_real_server(tree: &Path, target_dir: &Path) -> Result<PathBuf, String> {
    let mut cargo = cargo_build(tree, target_dir);
    cargo.args(["--no-default-features", "--features=as-tested", "--bin", REAL_BINARY]);
    run(cargo, tree).map(|()| target_dir.join("debug").join(REAL_BINARY))
}

fn cargo_build(tree: &Path, target_dir: &Path) -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // Not `--locked`: the copy's versions differ, and it may need fewer dependencies.
    cargo.args(["build", "--offline", "--quiet"]);
    // The environment of this program must not affect the build of the copy.
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("CARGO_PKG") || name == "CARGO_MANIFEST_DIR" {
            cargo.env_remove(name);
        }
    }
    cargo.current_dir(tree).env("CARGO_TARGET_DIR", target_dir);
    cargo
}

fn run(mut cargo: Command, tree: &Path) -> Result<(), String> {
    match cargo.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => {
            Err(format!("the planted tree in {} does not build: {status}", tree.display()))
        }
        Err(error) => Err(format!("cargo: {error}")),
    }
}

fn git(root: &Path, arguments: &[&str]) -> Result<Vec<u8>, String> {
    let output = Command::new("git").arg("-C").arg(root).args(arguments).output();
    match output {
        Ok(output) if output.status.success() => Ok(output.stdout),
        Ok(output) => {
            Err(format!("git {arguments:?}: {}", String::from_utf8_lossy(&output.stderr)))
        }
        Err(error) => Err(format!("git: {error}")),
    }
}

/// Reads the files that the build needs, keyed by their paths relative to `root`.
fn read_tree(root: &Path, source: Source) -> Result<BTreeMap<String, Vec<u8>>, String> {
    let list: &[&str] = match source {
        Source::WorkingTree => &[
            "ls-files",
            "-z",
            "--cached",
            "--others",
            "--exclude-standard",
            "--deduplicate",
            ".cargo",
            "Cargo.toml",
            "Cargo.lock",
            "library",
            "server",
            "client",
            "simulation",
            "lab",
            "bench",
            "web",
            "tenure",
            "workbench",
        ],
        Source::Head => &[
            "ls-tree",
            "-r",
            "-z",
            "--name-only",
            "HEAD",
            ".cargo/",
            "Cargo.toml",
            "Cargo.lock",
            "library/",
            "server/",
            "client/",
            "simulation/",
            "lab/",
            "bench/",
            "web/",
            "tenure/",
            "workbench/",
        ],
    };
    let names = String::from_utf8(git(root, list)?).map_err(|error| error.to_string())?;
    let mut files = BTreeMap::new();
    for name in names.split_terminator('\0') {
        let bytes = match source {
            // Git still lists a tracked file that was deleted from the working tree.
            Source::WorkingTree if !root.join(name).exists() => continue,
            Source::WorkingTree => {
                fs::read(root.join(name)).map_err(|error| format!("{name}: {error}"))?
            }
            Source::Head => git(root, &["show", &format!("HEAD:{name}")])?,
        };
        files.insert(name.to_owned(), bytes);
    }
    Ok(files)
}

/// Plants all faults in the files. Reports every fault that does not apply, not only the first.
pub fn plant(files: &mut BTreeMap<String, Vec<u8>>, faults: &[Fault]) -> Result<(), String> {
    let mut misfits = Vec::new();
    let mut by_file: BTreeMap<String, Vec<Planted<'_>>> = BTreeMap::new();
    for fault in faults {
        for edit in &fault.edits {
            match locate(files, edit) {
                Ok((file, place)) => {
                    by_file.entry(file).or_default().push(Planted {
                        name: &fault.name,
                        place,
                        put: &edit.put,
                    });
                }
                Err(why) => misfits.push(format!("{}: {why}", fault.name)),
            }
        }
    }
    let mut crates = BTreeSet::new();
    for (file, edits) in by_file {
        match apply(&source(files, &file), edits) {
            Ok(planted) => files.insert(file.clone(), planted.into()),
            Err(why) => {
                misfits.push(format!("{file}: {why}"));
                continue;
            }
        };
        crates.extend(file.split_once("/src/").map(|(name, _)| name.to_owned()));
    }
    if !misfits.is_empty() {
        return Err(misfits.join("\n"));
    }
    for name in crates {
        files.insert(format!("{name}/src/planted.rs"), SWITCH.into());
        let top = files
            .get_mut(&format!("{name}/src/lib.rs"))
            .ok_or_else(|| format!("{name} is no library"))?;
        // The edits must be valid in any context, so some have redundant parentheses or paths.
        top.splice(..0, *b"#![allow(unused_parens, unused_qualifications)] ");
        top.extend_from_slice(b"\nmod planted;\n");
    }
    Ok(())
}

/// Gives the copy's crates a distinct version. Otherwise Cargo would confuse them with the
/// workspace's crates, and link them into the workspace's next build.
fn mark_version(files: &mut BTreeMap<String, Vec<u8>>) -> Result<(), String> {
    let manifest = source(files, "Cargo.toml");
    let (head, rest) =
        manifest.split_once("\nversion = \"").ok_or("the workspace has no version")?;
    let marked = format!("{head}\nversion = \"{}", rest.replacen('"', "+planted\"", 1));
    files.insert("Cargo.toml".to_owned(), marked.into());
    Ok(())
}

fn source(files: &BTreeMap<String, Vec<u8>>, file: &str) -> String {
    String::from_utf8_lossy(&files[file]).into_owned()
}

/// Returns the file and the byte range to which an edit applies. Fails unless there is exactly one
/// match in the crate, not counting its tests.
fn locate(
    files: &BTreeMap<String, Vec<u8>>,
    edit: &Edit,
) -> Result<(String, Range<usize>), String> {
    let Edit { in_crate, function, find, .. } = edit;
    let directory = format!("/{in_crate}/src/");
    let sources =
        files.keys().filter(|file| file.contains(&directory) && !file.ends_with("tests.rs"));
    let mut places = Vec::new();
    for file in sources {
        let text = source(files, file);
        let code = text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
        let found = place::find(code, function, find.as_deref());
        places.extend(found.into_iter().map(|place| (file.clone(), place)));
    }
    match places.len() {
        1 => Ok(places.remove(0)),
        count => {
            let piece = find.as_deref().unwrap_or("the beginning");
            Err(format!("{count} places instead of one in {in_crate}::{function} for\n    {piece}"))
        }
    }
}

/// Reduces the workbench to the simulator and the laboratory, so that the clients and their
/// dependencies are not built.
fn keep_simulator_only(files: &mut BTreeMap<String, Vec<u8>>) -> Result<(), String> {
    let manifest = files.get_mut("workbench/Cargo.toml").ok_or("there is no workbench")?;
    let text = String::from_utf8_lossy(manifest);
    let (head, _) = text.split_once("[[test]]").ok_or("the workbench has no tests")?;
    let head = head.replacen("[package]", "[package]\nautobins = false\nautotests = false", 1);
    *manifest =
        format!("{head}{DEPENDENCIES}\n[[bin]]\nname = \"{BINARY}\"\npath = \"src/main.rs\"\n")
            .into();
    files.insert("workbench/src/main.rs".to_owned(), MAIN.into());
    Ok(())
}

/// Renames the binary of `tenure-server-sim`, so that it does not overwrite the workspace's.
fn rename_server_simulator(files: &mut BTreeMap<String, Vec<u8>>) {
    let manifest = "simulation/server-sim/Cargo.toml";
    let renamed = source(files, manifest).replace(
        "[[bin]]\nname = \"tenure-server-sim\"",
        &format!("[[bin]]\nname = \"{SERVERS_BINARY}\""),
    );
    files.insert(manifest.to_owned(), renamed.into());
}

/// An edit whose byte range in its file has been located.
struct Planted<'a> {
    name: &'a str,
    place: Range<usize>,
    put: &'a str,
}

/// Applies all edits of one file. Their ranges refer to the original text, so that no fault depends
/// on another. Fails if two ranges overlap.
fn apply(text: &str, mut edits: Vec<Planted<'_>>) -> Result<String, String> {
    edits.sort_by_key(|edit| (edit.place.start, edit.place.end));
    let mut planted = String::with_capacity(2 * text.len());
    let mut end = 0;
    let mut before = "";
    for Planted { name, place, put } in edits {
        if place.start < end {
            return Err(format!("{before} and {name} change the same text"));
        }
        planted.push_str(&text[end..place.start]);
        planted.push_str(&put.replace("$it", &text[place.clone()]));
        (end, before) = (place.end, name);
    }
    planted.push_str(&text[end..]);
    Ok(planted)
}

/// Writes `files` below `tree`, and deletes all other files there. Unchanged files are not
/// rewritten, so that Cargo rebuilds only the crates that changed.
fn write_tree(tree: &Path, files: &BTreeMap<String, Vec<u8>>) -> Result<(), String> {
    let say = |path: &Path, error: std::io::Error| format!("{}: {error}", path.display());
    remove_others(tree, tree, files).map_err(|error| say(tree, error))?;
    for (name, bytes) in files {
        let path = tree.join(name);
        if fs::read(&path).is_ok_and(|found| found == *bytes) {
            continue;
        }
        fs::create_dir_all(path.parent().unwrap_or(tree)).map_err(|error| say(&path, error))?;
        fs::write(&path, bytes).map_err(|error| say(&path, error))?;
    }
    Ok(())
}

fn remove_others(
    tree: &Path,
    directory: &Path,
    files: &BTreeMap<String, Vec<u8>>,
) -> std::io::Result<()> {
    if !directory.exists() {
        return Ok(());
    }
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.strip_prefix(tree).unwrap_or(&path).to_string_lossy().into_owned();
        if path.is_dir() {
            remove_others(tree, &path, files)?;
        } else if !files.contains_key(&name) {
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edit<'a>(name: &'a str, place: Range<usize>, put: &'a str) -> Planted<'a> {
        Planted { name, place, put }
    }

    #[test]
    fn edits_apply_independently_and_must_not_overlap() {
        let planted = apply(
            "abcd",
            vec![edit("2", 2..3, "b"), edit("1", 1..2, "($it|c)"), edit("0", 0..0, "-")],
        );
        assert_eq!(planted, Ok("-a(b|c)bd".to_owned()));
        let refused =
            apply("abc", vec![edit("one", 0..2, ""), edit("other", 1..3, "")]).unwrap_err();
        assert!(refused.starts_with("one and other"), "{refused}");
    }

    /// Covers the unproven faults too, because a fault that no longer applies proves nothing.
    #[test]
    fn every_fault_applies_to_the_current_source() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let files = read_tree(&root, Source::WorkingTree).unwrap();
        let mut faults = proven_faults(&root).unwrap();
        let mut misfits = Vec::from_iter(plant(&mut files.clone(), &faults).err());
        for simulator in Simulator::ALL {
            let unproven =
                fault::read(&root.join(simulator.faults()).join("unproven.txt")).unwrap();
            misfits.extend(plant(&mut files.clone(), &unproven).err());
            faults.extend(unproven);
        }
        assert!(misfits.is_empty(), "{}", misfits.join("\n"));
        let names: BTreeSet<&str> = faults.iter().map(|fault| fault.name.as_str()).collect();
        assert_eq!(names.len(), faults.len(), "a name stands for one fault");
    }
}
