//! Style rules that a program can check: allowed dependencies, pure files, file sizes, names and module comments.
//!
//! Each rule is a function over text. Its test also runs it on a bad example, because a rule that was never seen
//! failing proves nothing.

use std::{
    fmt::Write,
    fs,
    path::{Path, PathBuf},
};

/// Maximum lines of code in a file; inline tests do not count.
const FILE_LINES_MAX: usize = 800;

/// Crates of the workspace, each with those that it must not depend on although Cargo would allow it. `*` stands for all but `proto` and `archive`.
const CRATES: [(&str, &[&str]); 20] = [
    ("proto", &["*"]),
    ("query/ingest", &["*"]),
    ("query/promql", &["*"]),
    ("meta", &["*"]),
    ("storage", &["*"]),
    ("storage/archive", &["*"]),
    ("jepsen", &["*"]),
    ("query/syntax", &["*"]),
    ("query/sql", &["meta", "storage"]),
    ("query/runtime", &[]),
    ("query/distributed", &[]),
    ("query/planner", &["write"]),
    ("query/write", &["planner"]),
    ("query/system_catalog", &[]),
    ("query/engine", &[]),
    ("query", &[]),
    ("cli/client", &["meta", "storage", "sql", "runtime", "query"]),
    ("cli/shell", &["meta", "storage", "sql", "runtime", "query"]),
    ("cli/tools", &["runtime", "query"]),
    ("cli", &[]),
];

/// External crates that only the crates in these folders may depend on.
const DOORS: [(&str, &[&str]); 15] = [
    ("openraft", &["meta"]),
    ("redb", &["meta", "storage"]),
    // For the files of chunks and the files of a backup, and the bodies of collectors.
    ("zstd", &["storage", "cli/tools", "query/ingest"]),
    ("datafusion", &["query"]),
    ("datafusion-proto", &["query/distributed", "query/planner"]),
    ("pgwire", &["query"]),
    // For the Flight clients of the command line and of the fault-injection harness.
    ("arrow-flight", &["query", "cli", "jepsen"]),
    ("adya", &["jepsen"]),
    ("clap", &["cli", "jepsen"]),
    ("anyhow", &["cli", "jepsen"]),
    ("prost", &["proto", "query"]),
    // For certificates and encrypted connections.
    ("rustls", &["proto"]),
    ("tokio-rustls", &["proto"]),
    ("rcgen", &["proto"]),
    ("x509-parser", &["proto"]),
];

/// External crates that only files under these prefixes may use.
///
/// In `storage`, the files of chunks, the journal and the node's identity have separate formats, each with one owner.
/// Therefore several files use redb.
const FILE_DOORS: [(&str, &str, &[&str]); 3] = [
    ("openraft", "meta/src", &["meta/src/raft/"]),
    ("redb", "meta/src", &["meta/src/raft/"]),
    (
        "redb",
        "storage/src",
        &[
            "storage/src/tables.rs",
            "storage/src/journal.rs",
            "storage/src/journal/",
            "storage/src/store.rs",
            "storage/src/store/",
        ],
    ),
];

/// Folders of a crate's sources in the order of their imports: each may import only from its own group and those before it.
/// `*` stands for the files and folders that are not listed.
const FOLDER_ORDERS: [(&str, &[&str]); 5] = [
    ("query/syntax/src/", &["*", "pg_types", "parser"]),
    ("query/sql/src/", &["*", "functions", "binder", "lower"]),
    ("query/planner/src/", &["*", "data_node"]),
    ("query/write/src/", &["waits", "locks", "*"]),
    (
        "query/engine/src/",
        &["*", "session", "caggs", "admin", "statements dml ddl routines triggers"],
    ),
];

/// Files whose functions depend only on their input; a directory ends with `/`.
const PURE: [&str; 20] = [
    "query/ingest/src/",
    "query/promql/src/",
    "proto/src/",
    "meta/src/catalog/",
    "meta/src/placement.rs",
    "meta/src/placement/",
    "meta/src/reconcile/plan.rs",
    "storage/src/codec/",
    "storage/src/segment/",
    "storage/src/chunk.rs",
    "storage/src/compact/plan.rs",
    "query/syntax/src/parser/",
    "query/planner/src/prune.rs",
    "query/distributed/src/route.rs",
    "query/write/src/split_by_chunk.rs",
    "jepsen/src/seed.rs",
    "jepsen/src/history.rs",
    "jepsen/src/workload/",
    "jepsen/src/checker/",
    "jepsen/src/nemesis/plan.rs",
];

/// Exceptions below [`PURE`] that do input or output.
const NOT_PURE: [&str; 8] = [
    "proto/src/process_usage.rs",
    "proto/src/call_stream/",
    "proto/src/wire.rs",
    "proto/src/client.rs",
    "proto/src/client/",
    "proto/src/tls.rs",
    "proto/src/tls/",
    "proto/src/planted.rs",
];

/// Words that a pure file must not contain, and the effect that each stands for.
const IMPURE: [(&str, &str); 12] = [
    ("async ", "waits"),
    (".await", "waits"),
    ("Instant::now", "reads the clock"),
    ("SystemTime", "reads the clock"),
    ("Utc::now", "reads the clock"),
    ("Local::now", "reads the clock"),
    ("rand::", "draws random numbers"),
    ("std::env", "reads the environment"),
    ("std::fs", "touches files"),
    ("std::net", "touches the network"),
    ("tokio::", "waits"),
    ("tracing::", "writes the log"),
];

/// File names that do not describe the content.
const EMPTY_NAMES: [&str; 8] =
    ["utils", "util", "common", "helpers", "helper", "manager", "misc", "shared"];

/// Words that begin a question.
const QUESTION_WORDS: [&str; 9] =
    ["What", "Who", "Whose", "Where", "How", "When", "Whether", "Which", "Why"];

/// A source file.
#[derive(Debug)]
struct Source {
    /// Path relative to the root of the workspace.
    path: String,
    text: String,
}

fn root() -> PathBuf {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest.parent().expect("the crate lies in the workspace").to_owned()
}

fn sources() -> Vec<Source> {
    let root = root();
    let mut found = Vec::new();
    for (member, _) in CRATES {
        for directory in ["src", "tests", "benches"] {
            collect(&root, &root.join(member).join(directory), &mut found);
        }
    }
    assert!(found.len() > 50, "the sources were not found");
    found
}

fn collect(root: &Path, directory: &Path, found: &mut Vec<Source>) {
    let Ok(entries) = fs::read_dir(directory) else { return };
    for entry in entries {
        let path = entry.expect("the directory can be read").path();
        if path.is_dir() {
            collect(root, &path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).expect("sources are text");
            let path = path.strip_prefix(root).expect("it lies below the root");
            found.push(Source { path: path.to_string_lossy().into_owned(), text });
        }
    }
}

/// Applies a rule to every file, and fails with a list of all violations.
fn judge(rule: impl Fn(&str, &str) -> Vec<String>) {
    let mut report = String::new();
    for source in sources() {
        for finding in rule(&source.path, &source.text) {
            writeln!(report, "{}: {finding}", source.path).expect("it is memory");
        }
    }
    assert!(report.is_empty(), "\n{report}");
}

/// Returns the text before the inline tests. A declaration such as `mod tests;` does not begin them.
fn code_part(text: &str) -> &str {
    let is_inline = |(at, _): &(usize, &str)| {
        text[*at..].lines().nth(1).is_some_and(|line| line.ends_with('{'))
    };
    text.match_indices("#[cfg(test)]\nmod ").find(is_inline).map_or(text, |(end, _)| &text[..end])
}

/// Returns the code without comments, string literals and inline tests.
fn bare_code(text: &str) -> String {
    let mut bare = String::new();
    for line in code_part(text).lines() {
        let mut quoted = false;
        let mut last = ' ';
        let mut characters = line.chars().peekable();
        while let Some(c) = characters.next() {
            if !quoted && c == '/' && characters.peek() == Some(&'/') {
                break;
            }
            if c == '"' && last != '\\' && last != '\'' {
                quoted = !quoted;
            } else if !quoted {
                bare.push(c);
            }
            last = c;
        }
        bare.push('\n');
    }
    bare
}

fn under(path: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| match prefix.strip_suffix('/') {
        Some(_) => path.starts_with(prefix),
        None => path == *prefix,
    })
}

/// Returns the dependencies and build dependencies in a manifest.
fn dependencies(manifest: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut section = "";
    for line in manifest.lines().map(str::trim) {
        if line.starts_with('[') {
            section = line;
        } else if section == "[dependencies]" || section == "[build-dependencies]" {
            let name = line.split(['.', '=', ' ']).next().unwrap_or_default();
            if !name.is_empty() && !name.starts_with('#') {
                names.push(name.to_owned());
            }
        }
    }
    names
}

fn import_faults(member: &str, manifest: &str) -> Vec<String> {
    let (_, banned) = CRATES.iter().find(|(name, _)| *name == member).expect("it is listed");
    let mut faults = Vec::new();
    for name in dependencies(manifest) {
        if let Some(own) = name.strip_prefix("hypertide-")
            && (banned.contains(&own) || (*banned == ["*"] && !["proto", "archive"].contains(&own)))
        {
            faults.push(format!("{member} may not depend on {own}"));
        }
        let door = DOORS.iter().find(|(foreign, _)| *foreign == name);
        if door.is_some_and(|(_, folders)| !folders.iter().any(|folder| member.starts_with(folder)))
        {
            faults.push(format!("{member} may not know {name}"));
        }
    }
    faults
}

fn door_faults(path: &str, text: &str) -> Vec<String> {
    let code = bare_code(text);
    let names = |krate: &str| {
        code.match_indices(krate).any(|(at, _)| {
            let before = code.get(..at).and_then(|before| before.chars().next_back());
            let after = code.get(at + krate.len()..).unwrap_or_default();
            before.is_none_or(|c| !c.is_alphanumeric() && c != '_' && c != ':' && c != '.')
                && after.starts_with("::")
        })
    };
    let broken = FILE_DOORS.iter().filter(|(krate, within, doors)| {
        path.starts_with(within) && !under(path, doors) && names(krate)
    });
    broken.map(|(krate, ..)| format!("names {krate}, which has its own place")).collect()
}

/// Returns true for a file that holds only tests.
fn is_test(path: &str) -> bool {
    path.ends_with("tests.rs") || path.contains("/tests/")
}

/// Returns the names behind each `crate::`, and behind each `super::` that leads to the root of the crate. `depth` is the
/// number of modules around the code.
fn root_names(code: &str, depth: usize) -> Vec<&str> {
    let to_root = "super::".repeat(depth);
    let mut names = Vec::new();
    for prefix in ["crate::", to_root.as_str()].into_iter().filter(|prefix| !prefix.is_empty()) {
        for (at, _) in code.match_indices(prefix) {
            let before = code.get(..at).unwrap_or_default();
            let path = code.get(at + prefix.len()..).unwrap_or_default();
            if before.ends_with("super::") || path.starts_with("super::") {
                continue;
            }
            match path.strip_prefix('{') {
                Some(group) => names.extend(first_names(group)),
                None => names.extend(first_name(path)),
            }
        }
    }
    names
}

/// Returns the first name of each path in a group of imports, up to the group's closing bracket.
fn first_names(group: &str) -> Vec<&str> {
    let (mut names, mut open, mut start) = (Vec::new(), 0, 0);
    for (at, c) in group.char_indices() {
        match c {
            '{' => open += 1,
            '}' if open > 0 => open -= 1,
            ',' | '}' if open == 0 => {
                names.extend(group.get(start..at).and_then(first_name));
                start = at + 1;
                if c == '}' {
                    break;
                }
            }
            _ => {}
        }
    }
    names
}

fn first_name(path: &str) -> Option<&str> {
    let path = path.trim_start();
    let end = path.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(path.len());
    path.get(..end).filter(|name| !name.is_empty())
}

/// Returns the module from which the root of a crate exports a name.
fn exporter<'a>(root: &'a str, name: &str) -> Option<&'a str> {
    let exports = root.split(';').filter_map(|item| item.rsplit_once("pub use "));
    let exports = exports.map(|(_, path)| path.trim_start_matches("self::"));
    let mut exports = exports.filter_map(|path| path.split_once("::"));
    exports
        .find(|(_, names)| {
            first_names(names.trim_start_matches('{')).contains(&name) || *names == name
        })
        .map(|(module, _)| module)
}

/// Finds imports against the order of [`FOLDER_ORDERS`]. `root` is the text of the crate's `lib.rs`.
fn order_faults(path: &str, text: &str, root: &str) -> Vec<String> {
    let order =
        FOLDER_ORDERS.iter().find_map(|(src, order)| Some((path.strip_prefix(src)?, order)));
    let Some((file, order)) = order.filter(|(file, _)| *file != "lib.rs" && !is_test(file)) else {
        return Vec::new();
    };
    let modules = file.trim_end_matches(".rs").trim_end_matches("/mod");
    let own = modules.split('/').next().unwrap_or_default();
    if root.contains(&format!("#[cfg(test)]\nmod {own};")) {
        return Vec::new();
    }
    let listed =
        |folder: &str| order.iter().position(|group| group.split(' ').any(|known| known == folder));
    let place = |folder: &str| listed(folder).or(listed("*"));
    let code = bare_code(text);
    let mut faults = Vec::new();
    for name in root_names(&code, modules.split('/').count()) {
        let folder =
            if listed(name).is_some() { name } else { exporter(root, name).unwrap_or(name) };
        if place(folder) > place(own) {
            faults.push(format!("imports {name} of {folder}, which comes after {own}"));
        }
    }
    faults
}

fn purity_faults(path: &str, text: &str) -> Vec<String> {
    if !under(path, &PURE) || under(path, &NOT_PURE) || is_test(path) {
        return Vec::new();
    }
    let code = bare_code(text);
    let impure = IMPURE.iter().filter(|(word, _)| code.contains(word));
    let impure = impure.map(|(word, meaning)| format!("is pure and says {word:?}: it {meaning}"));
    let iterated = hash_names(&code).into_iter().filter(|name| iterates(&code, name));
    let iterated = iterated.map(|name| format!("is pure and iterates the hash table {name:?}"));
    impure.chain(iterated).collect()
}

/// Returns the names of variables and fields that are hash tables: `name: HashMap<`, `name = HashMap::`.
fn hash_names(code: &str) -> Vec<String> {
    let mut names = Vec::new();
    for kind in ["HashMap", "HashSet"] {
        for (at, _) in code.match_indices(kind) {
            let before = code.get(..at).unwrap_or_default().trim_end_matches(['&', ' ']);
            let before = before.strip_suffix("mut").unwrap_or(before).trim_end_matches(['&', ' ']);
            let Some(before) = before.strip_suffix([':', '=']) else { continue };
            let before = before.trim_end();
            let start =
                before.rfind(|c: char| !c.is_alphanumeric() && c != '_').map_or(0, |at| at + 1);
            let name = before.get(start..).unwrap_or_default();
            if !name.is_empty() {
                names.push(name.to_owned());
            }
        }
    }
    names
}

/// Returns true if the code iterates over `name`, which would make the result depend on hash order.
fn iterates(code: &str, name: &str) -> bool {
    let ways =
        ["iter()", "iter_mut()", "into_iter()", "keys()", "values()", "drain(", "into_values()"];
    ways.iter().any(|way| code.contains(&format!("{name}.{way}")))
        || ["in ", "in &", "in &mut "].iter().any(|way| code.contains(&format!("{way}{name} {{")))
}

fn size_faults(_: &str, text: &str) -> Vec<String> {
    let lines = code_part(text).lines().count();
    let over = lines > FILE_LINES_MAX;
    over.then(|| format!("has {lines} lines of code, at most {FILE_LINES_MAX} may be"))
        .into_iter()
        .collect()
}

fn name_faults(path: &str, _: &str) -> Vec<String> {
    let mut parts = path.split('/').map(|part| part.trim_end_matches(".rs"));
    let empty = parts.find(|part| EMPTY_NAMES.contains(part));
    empty.map(|name| format!("{name:?} does not say what it holds")).into_iter().collect()
}

fn head_faults(_: &str, text: &str) -> Vec<String> {
    let headed = text.starts_with("//!");
    (!headed).then(|| "does not start with what it is (//!)".to_owned()).into_iter().collect()
}

/// Finds doc comments that begin with a question word: their first sentence asks a riddle instead of naming the thing.
fn riddle_faults(_: &str, text: &str) -> Vec<String> {
    let mut faults = Vec::new();
    let mut before = "";
    for line in text.lines().map(str::trim_start) {
        let marker = ["//! ", "/// "].into_iter().find(|marker| line.starts_with(marker));
        if let Some(marker) = marker
            && !before.starts_with(marker.trim_end())
            && let Some(rest) = line.strip_prefix(marker)
            && QUESTION_WORDS.contains(&rest.split(' ').next().unwrap_or_default())
        {
            faults.push(format!("a comment begins with a question word: {line}"));
        }
        before = line;
    }
    faults
}

/// Finds names of Markdown files, addresses apart, that do not exist, seen from the workspace's root or from the folder of `path`.
fn citation_faults(path: &str, text: &str) -> Vec<String> {
    let part = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-' | '.' | '/');
    let ends = text.match_indices(".md").map(|(at, name)| at + name.len());
    let names = ends.filter_map(|end| {
        let (before, after) = text.split_at_checked(end)?;
        let start = before.rfind(|c| !part(c)).map_or(0, |at| at + 1);
        let name = before.get(start..)?;
        (!after.starts_with(part) && name != ".md" && !name.starts_with("//")).then_some(name)
    });
    let folder = root().join(path).parent().map(Path::to_owned).unwrap_or_default();
    let missing = names.filter(|name| !root().join(name).exists() && !folder.join(name).exists());
    missing.map(|name| format!("cites {name}, which does not exist")).collect()
}

/// Finds types of the Raft log and the catalog that would drop an unknown field silently.
fn lenient_faults(path: &str, text: &str) -> Vec<String> {
    if !under(path, &["meta/src/", "proto/src/"]) || is_test(path) {
        return Vec::new();
    }
    let strict = ["#[serde(deny_unknown_fields", "#[serde(transparent", "#[serde(try_from"];
    let derived = text.split("#[derive(").skip(1).filter_map(|rest| rest.split_once(")]"));
    let decoded = derived.filter(|(traits, _)| traits.contains("Deserialize"));
    let next_lines = decoded.filter_map(|(_, item)| item.trim_start().lines().next());
    let lenient = next_lines.filter(|line| !strict.iter().any(|start| line.starts_with(start)));
    lenient.map(|line| format!("needs #[serde(deny_unknown_fields)]: {line}")).collect()
}

/// Finds examples in doc comments that would be tests. The check does not run them, since each links the whole crate.
fn doctest_faults(_: &str, text: &str) -> Vec<String> {
    let comments = text
        .lines()
        .map(str::trim_start)
        .filter_map(|line| line.strip_prefix("/// ").or(line.strip_prefix("//! ")));
    let opening = comments.filter_map(|line| line.trim_start().strip_prefix("```")).step_by(2);
    let tests = opening.filter(|language| {
        ["", "rust", "no_run", "should_panic", "compile_fail"].contains(language)
    });
    tests.map(|_| "has a doctest, which nothing runs; make it a unit test".to_owned()).collect()
}

fn unfinished_faults(path: &str, text: &str) -> Vec<String> {
    if path == "cli/tests/tidy.rs" {
        return Vec::new();
    }
    let words = ["#[ignore", "todo!(", "unimplemented!("];
    let found = words.iter().filter(|word| text.contains(**word));
    found.map(|word| format!("holds {word}")).collect()
}

#[test]
fn crates_import_one_way() {
    let workspace = fs::read_to_string(root().join("Cargo.toml")).expect("it has a manifest");
    assert_eq!(
        workspace.matches("\nhypertide-").count() + 2,
        CRATES.len(),
        "a crate is not listed"
    );
    for (member, _) in CRATES {
        let manifest = fs::read_to_string(root().join(member).join("Cargo.toml"));
        let faults = import_faults(member, &manifest.expect("every member has a manifest"));
        assert!(faults.is_empty(), "{faults:?}");
    }
    let bad = "[dependencies]\nhypertide-meta.workspace = true\nopenraft = \"1\"\n";
    assert_eq!(import_faults("storage", bad).len(), 2);
    assert_eq!(import_faults("query", bad), ["query may not know openraft"]);
    assert_eq!(import_faults("query/write", "[dependencies]\nhypertide-planner = 1").len(), 1);
    let tests_only = "[dev-dependencies]\nhypertide-query.workspace = true\n";
    assert!(import_faults("meta", tests_only).is_empty());
}

#[test]
fn foreign_crates_stay_behind_their_doors() {
    judge(door_faults);
    let bad = "//! x\nuse openraft::Raft;\n";
    assert_eq!(door_faults("meta/src/node.rs", bad).len(), 1);
    assert!(door_faults("meta/src/raft/types.rs", bad).is_empty());
    assert_eq!(door_faults("storage/src/rpc.rs", "fn f(t: &redb::Table) {}").len(), 1);
    assert!(door_faults("storage/src/rpc.rs", "// redb::Table\nfn my_redb() {}").is_empty());
}

#[test]
fn folders_import_one_way() {
    let roots = FOLDER_ORDERS.map(|(src, _)| {
        let root = fs::read_to_string(root().join(src).join("lib.rs"));
        (src, root.expect("every crate has a root"))
    });
    judge(|path, text| {
        let root = roots.iter().find(|(src, _)| path.starts_with(src));
        root.map(|(_, root)| order_faults(path, text, root)).unwrap_or_default()
    });
    let root = "#[cfg(test)]\nmod recorded;\npub use session::{Engine, Session};\npub use settings::Settings;";
    let bad = "use crate::{\n    Engine, Settings,\n    dml::{copy, insert},\n};\nfn f() { crate::admin::f() }";
    let count = |path: &str, text| order_faults(&format!("query/{path}"), text, root).len();
    assert_eq!(count("engine/src/other.rs", bad), 3);
    assert_eq!(count("engine/src/session/engine.rs", bad), 2);
    assert_eq!(count("engine/src/ddl/view.rs", bad), 0);
    assert_eq!(count("engine/src/session/write_id/tests.rs", bad), 0);
    assert_eq!(count("engine/src/recorded.rs", bad), 0);
    assert_eq!(count("write/src/locks.rs", "use super::writer;"), 1);
    assert_eq!(count("write/src/locks/node_locks.rs", "use super::writer;"), 0);
    assert_eq!(count("write/src/writer.rs", "use crate::waits;"), 0);
}

#[test]
fn pure_files_are_functions_of_their_input() {
    judge(purity_faults);
    let bad = "//! x\nfn now() -> Instant { Instant::now() }\n";
    assert_eq!(purity_faults("meta/src/placement.rs", bad).len(), 1);
    let iterated = "let mut m: HashMap<u8, u8> = HashMap::new();\nfor x in m.keys() {}";
    assert_eq!(purity_faults("query/planner/src/prune.rs", iterated).len(), 1);
    let looked_up = "fn f(m: &HashMap<u8, u8>) { m.get(&1); }";
    assert!(purity_faults("query/planner/src/prune.rs", looked_up).is_empty());
    assert!(purity_faults("meta/src/node.rs", bad).is_empty());
    assert!(purity_faults("proto/src/client.rs", bad).is_empty());
    let tests_only = "//! x\n// async is spoken of\n#[cfg(test)]\nmod tests {\nuse rand::Rng;\n}";
    assert!(purity_faults("meta/src/placement.rs", tests_only).is_empty());
}

#[test]
fn files_stay_small() {
    judge(size_faults);
    let bad = "//! x\n".repeat(FILE_LINES_MAX + 1);
    assert_eq!(size_faults("a.rs", &bad).len(), 1);
    let tested = format!("//! x\n#[cfg(test)]\nmod tests {{\n{bad}}}");
    assert!(size_faults("a.rs", &tested).is_empty());
    assert_eq!(size_faults("a.rs", &format!("#[cfg(test)]\nmod tests;\n{bad}")).len(), 1);
}

#[test]
fn names_say_what_files_hold() {
    judge(name_faults);
    assert_eq!(name_faults("meta/src/utils.rs", "").len(), 1);
    assert_eq!(name_faults("meta/src/common/x.rs", "").len(), 1);
    assert!(name_faults("meta/src/commit.rs", "").is_empty());
}

#[test]
fn every_file_has_a_head() {
    judge(head_faults);
    assert_eq!(head_faults("a.rs", "use std::fs;").len(), 1);
}

#[test]
fn comments_name_what_they_describe() {
    judge(riddle_faults);
    let bad = "//! What a node holds.\n\n/// Whether it is open.\nstruct Open;\n";
    assert_eq!(riddle_faults("a.rs", bad).len(), 2);
    let good = "//! Chunks of a node.\n//! When one is dropped, its file goes.\n// Why not?\n";
    assert!(riddle_faults("a.rs", good).is_empty());
}

#[test]
fn cited_documents_exist() {
    judge(citation_faults);
    let entries = |folder: &Path| {
        let entries = fs::read_dir(folder).expect("it can be read");
        entries.map(|entry| entry.expect("it can be read").path()).collect::<Vec<_>>()
    };
    let mut unvisited = entries(&root());
    unvisited.retain(|path| path.is_file() || path.ends_with("docs"));
    while let Some(path) = unvisited.pop() {
        if path.is_dir() {
            unvisited.extend(entries(&path));
        }
        if path.extension().is_none_or(|extension| extension != "md") {
            continue;
        }
        let text = fs::read_to_string(&path).expect("documents are text");
        let faults = citation_faults(&path.to_string_lossy(), &text);
        assert!(faults.is_empty(), "{}: {faults:?}", path.display());
    }
    let absent = ["PROTOCOL", ".md"].concat();
    assert_eq!(citation_faults("a.rs", &format!("// see {absent}, section 3")).len(), 1);
    assert!(citation_faults("a.rs", "// see docs/internals/architecture.md.").is_empty());
}

#[test]
fn nothing_is_left_unfinished() {
    judge(unfinished_faults);
    assert_eq!(unfinished_faults("a.rs", "fn f() { todo!() }\n#[ignore]").len(), 2);
}

#[test]
fn replicated_types_deny_unknown_fields() {
    judge(lenient_faults);
    let bad = "#[derive(Clone, Deserialize)]\nstruct Row { id: u64 }";
    assert_eq!(lenient_faults("meta/src/catalog/row.rs", bad).len(), 1);
    assert!(lenient_faults("cli/src/config.rs", bad).is_empty());
}

#[test]
fn no_test_hides_in_a_comment() {
    judge(doctest_faults);
    assert_eq!(doctest_faults("a.rs", "/// ```text\n/// ```\n/// ```\n/// f();\n/// ```").len(), 1);
}
