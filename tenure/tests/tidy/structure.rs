//! Checks that the source layout follows the architecture: layered crates, small directories, and
//! no import cycles.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::{
    PRODUCTS, code_lines, crate_directory, crates, crates_of, root, rust_files, rust_files_below,
};

const MAX_FILES: usize = 21;
/// The directories that may have more than `MAX_FILES` Rust files, because they are flat lists of
/// similar files.
const LISTS: [&str; 1] = ["lab/lab/src/scenes"];

/// The path of a module or an item within its crate.
type Path = Vec<String>;

/// Returns the dependencies of a crate, both direct and through other crates of the workspace.
fn dependencies(name: &str) -> BTreeSet<String> {
    let manifest =
        fs::read_to_string(crate_directory(name).join("Cargo.toml")).expect("a manifest");
    let lines = manifest.lines().skip_while(|line| *line != "[dependencies]").skip(1);
    let direct = lines
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split(['.', ' ']).next());
    let with_theirs = |name: &str| {
        let theirs = name.strip_prefix("tenure-").map(dependencies);
        theirs.into_iter().flatten().chain([name.to_owned()])
    };
    direct.flat_map(with_theirs).collect()
}

/// A crate must not depend on one in a later directory of [`PRODUCTS`]. Development dependencies
/// count too, since each directory must be testable alone.
#[test]
fn no_product_depends_on_a_later_one() {
    let mut allowed = Vec::new();
    for product in PRODUCTS {
        allowed.extend(crates_of(product));
        for name in crates_of(product) {
            let manifest =
                fs::read_to_string(crate_directory(&name).join("Cargo.toml")).expect("a manifest");
            let ours = manifest.lines().filter_map(|line| line.strip_prefix("tenure-"));
            for needed in ours.filter_map(|rest| rest.split(['.', ' ']).next()) {
                assert!(
                    allowed.iter().any(|it| it == needed),
                    "{product}/{name} depends on {needed}"
                );
            }
        }
    }
}

#[test]
fn each_product_has_a_readme_and_a_command_for_all_its_crates() {
    let config =
        fs::read_to_string(root().join(".cargo/config.toml")).expect("Cargo's configuration");
    for product in PRODUCTS {
        let readme = fs::read_to_string(root().join(product).join("README.md")).expect("a README");
        assert!(
            readme.contains(&format!("cargo test-{product}")),
            "{product}/README.md lacks its command"
        );
        let (_, alias) = config.split_once(&format!("test-{product} = \"\"\"")).expect("an alias");
        let (alias, _) = alias.split_once("\"\"\"").expect("the end of the alias");
        for name in crates_of(product) {
            let package = format!("tenure-{name}");
            assert!(
                alias.split_whitespace().any(|word| word == package),
                "test-{product} lacks {package}"
            );
            assert!(
                readme.contains(&format!("]({name})")),
                "{product}/README.md does not link to {name}"
            );
        }
    }
}

#[test]
fn no_wire_protocol_below_the_front_end_and_no_store_below_kv() {
    let wire = ["tonic", "tenure-api", "axum", "hyper"];
    for name in ["service", "sim"] {
        assert_eq!(wire.iter().find(|it| dependencies(name).contains(**it)), None, "{name}");
    }
    assert!(
        !dependencies("kv").contains("prost") && dependencies("service").contains("tenure-store")
    );
    for name in ["runtime", "testkit"] {
        assert!(!dependencies(name).contains("tenure-store"), "{name}");
    }
}

/// A change to a simulator, the laboratory or the load generator must leave `tenure` identical. So
/// `tenure` links none of their crates, and includes none of their files.
#[test]
fn the_server_executable_contains_nothing_of_the_workbench() {
    const DIRECTORIES: [&str; 3] = ["simulation", "lab", "bench"];
    let linked = dependencies("tenure");
    let simulators = ["sim-cluster", "testkit"].map(str::to_owned);
    for name in DIRECTORIES.into_iter().flat_map(crates_of).chain(simulators) {
        assert!(!linked.contains(&format!("tenure-{name}")), "tenure links {name}");
    }
    for name in linked.iter().filter_map(|name| name.strip_prefix("tenure-")).chain(["tenure"]) {
        for (file, source) in rust_files_below(&crate_directory(name).join("src")) {
            for directory in DIRECTORIES.into_iter().chain(["workbench"]) {
                assert!(!source.contains(&format!("../{directory}/")), "{file} uses {directory}");
            }
        }
    }
}

#[test]
fn the_front_ends_do_not_depend_on_each_other() {
    assert!(
        dependencies("zookeeper")
            .is_disjoint(&["tenure-etcd", "tenure-api", "tonic"].map(str::to_owned).into())
    );
    assert!(!dependencies("etcd").contains("tenure-zookeeper"));
}

#[test]
fn only_the_wiring_knows_the_migration() {
    for name in crates().iter().filter(|name| dependencies(name).contains("tenure-migrate")) {
        assert!(
            ["server", "supervisor", "server-sim", "tenure"].contains(&name.as_str()),
            "{name}"
        );
    }
}

#[test]
fn grpc_clients_share_one_dialer_and_one_token_interceptor() {
    const RESERVED: [&str; 3] = [".connect_lazy(", ".connect_with_connector", "impl Interceptor"];
    for (file, source) in rust_files() {
        if file.starts_with("client/connection/") || file.starts_with("tenure/tests/tidy/") {
            continue;
        }
        for (line, text) in code_lines(&source) {
            let is_reserved = RESERVED.iter().any(|name| text.contains(name));
            assert!(!is_reserved, "{file}:{line}: use tenure-connection");
        }
    }
}

#[test]
fn no_source_directory_has_too_many_files() {
    let mut counts = BTreeMap::<String, usize>::new();
    for (file, _) in rust_files().iter().filter(|(file, _)| file.contains("/src/")) {
        *counts
            .entry(file.rsplit_once('/').expect("it is in a directory").0.to_owned())
            .or_default() += 1;
    }
    counts.retain(|directory, count| *count > MAX_FILES && !LISTS.contains(&directory.as_str()));
    assert!(counts.is_empty(), "{counts:?}");
}

/// Expands a use tree, such as `a::{b, c::d}`, into its paths.
fn expand(tree: &str) -> Vec<Path> {
    let mut paths = Vec::new();
    let mut prefixes = Vec::<Path>::new();
    let mut path = Path::new();
    for piece in tree.split_inclusive(['{', '}', ',']) {
        let names =
            piece.trim_end_matches(['{', '}', ',']).split_whitespace().next().unwrap_or_default();
        path.extend(names.split("::").filter(|name| !name.is_empty()).map(str::to_owned));
        if piece.ends_with('{') {
            prefixes.push(path.clone());
            continue;
        }
        paths.extend((!names.is_empty()).then_some(path));
        prefixes.truncate(prefixes.len().saturating_sub(piece.ends_with('}').into()));
        path = prefixes.last().cloned().unwrap_or_default();
    }
    paths
}

/// Returns the imports of a module outside its tests, as paths from the crate's root. A path that
/// the code spells out, such as `crate::a::A`, counts too. An import from another crate becomes a
/// path below `module`, and so cannot form a cycle.
fn imports(module: &[String], source: &str) -> Vec<Path> {
    let lines = code_lines(source)
        .map(|(_, line)| line)
        .take_while(|line| !line.starts_with("mod tests {"));
    let code = lines.collect::<Vec<_>>().join(" ");
    let trees = code.split("use ").skip(1).filter_map(|rest| rest.split(';').next());
    let absolute = |relative: Path| {
        let mut path = module.to_vec();
        for name in relative {
            match name.as_str() {
                "crate" => path.clear(),
                "super" => drop(path.pop()),
                "self" => {}
                _ => path.push(name),
            }
        }
        path
    };
    let words = code.split(|it: char| !it.is_alphanumeric() && it != '_' && it != ':');
    let is_own_path = |word: &&str| word.starts_with("crate::") || word.starts_with("super::");
    // A word that ends with `::` is the prefix of a use tree.
    let spelled_out = words.filter(is_own_path).filter(|word| !word.ends_with("::"));
    trees.chain(spelled_out).flat_map(expand).map(absolute).collect()
}

/// Returns the module that defines the item at `path`, following re-exports.
fn resolve(modules: &BTreeMap<Path, Vec<Path>>, path: &[String]) -> Path {
    let length =
        (0..=path.len()).rfind(|&length| modules.contains_key(&path[..length])).expect("the root");
    let (module, rest) = path.split_at(length);
    let is_its_source = |import: &&Path| {
        import.last() == rest.first() && import.starts_with(module) && *import != path
    };
    modules[module]
        .iter()
        .find(is_its_source)
        .map_or_else(|| module.to_vec(), |import| resolve(modules, import))
}

/// Returns the imports that lie on cycles, as `from -> to`. Imports between a module and its
/// submodules do not count: they are one unit.
fn cycles(modules: &BTreeMap<Path, Vec<Path>>) -> BTreeSet<String> {
    let mut edges = BTreeSet::new();
    for (from, imports) in modules {
        let targets = imports.iter().map(|import| resolve(modules, import));
        edges.extend(
            targets
                .filter(|to| !to.starts_with(from) && !from.starts_with(to))
                .map(|to| (from.clone(), to)),
        );
    }
    // Repeatedly prune edges from a source or to a sink, which cannot be on a cycle.
    loop {
        let (froms, tos): (BTreeSet<Path>, BTreeSet<Path>) = edges.iter().cloned().unzip();
        let before = edges.len();
        edges.retain(|(from, to)| tos.contains(from) && froms.contains(to));
        if edges.len() == before {
            return edges
                .iter()
                .map(|(from, to)| format!("{} -> {}", from.join("::"), to.join("::")))
                .collect();
        }
    }
}

fn modules<'a>(files: impl Iterator<Item = (&'a str, &'a str)>) -> BTreeMap<Path, Vec<Path>> {
    let module = |(file, source): (&str, &str)| {
        let names = file
            .trim_end_matches(".rs")
            .split('/')
            .filter(|name| !["lib", "main", "mod"].contains(name));
        let path: Path = names.map(str::to_owned).collect();
        let imports = imports(&path, source);
        (path, imports)
    };
    files.filter(|(file, _)| !file.ends_with("tests.rs")).map(module).collect()
}

#[test]
fn there_is_no_import_cycle() {
    let example = [
        ("lib.rs", "pub use a::A;"),
        ("a.rs", "use super::{b::{B, C}, D};"),
        ("b.rs", "use crate::A;"),
    ];
    assert_eq!(cycles(&modules(example.into_iter())).len(), 2, "one through a re-export is found");
    let example =
        [("lib.rs", ""), ("a.rs", "struct A(crate::b::B);"), ("b.rs", "use crate::a::A;")];
    assert_eq!(cycles(&modules(example.into_iter())).len(), 2, "one without `use` is found");
    let mut found = Vec::new();
    for name in crates() {
        let files = rust_files_below(&crate_directory(&name).join("src"));
        let files = files
            .iter()
            .map(|(file, source)| (file.split_once("/src/").expect("a source").1, source.as_str()));
        found.extend(cycles(&modules(files)).into_iter().map(|edge| format!("{name}: {edge}")));
    }
    assert!(found.is_empty(), "imports on cycles:\n{}", found.join("\n"));
}
