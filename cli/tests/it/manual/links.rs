//! Checks the links and anchors of the manual, its index, and that only two pages name commits.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

const TOP_PAGES: [&str; 3] = ["README.md", "CONTRIBUTING.md", "SECURITY.md"];
const INDEX: &str = "docs/README.md";
const PAGES_WITH_COMMITS: [&str; 2] =
    ["docs/operating/upgrades.md", "docs/internals/storage-format.md"];

/// A Markdown file, with its path from the root of the repository.
pub(crate) struct Page {
    pub(crate) path: PathBuf,
    pub(crate) text: String,
}

#[test]
fn links_lead_to_files_and_headings() {
    let faults: Vec<String> = read_pages().iter().flat_map(broken_links).collect();
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn broken_links_are_found() {
    let count = |text| broken_links(&example_page(text)).len();
    assert_eq!(count("[a](absent.txt) ![b](absent.png) [c](#absent) [d](../LICENSE#absent)"), 4);
    assert_eq!(count("[over two\nlines](README.md#absent) [from the root](/LICENSE)"), 2);
    assert_eq!(count("```sh\n# comment\n```\n[a](#comment)"), 1);
    assert_eq!(count("[a](README.md#guide) [b](../LICENSE) [c](https://example.org/#x)"), 0);
    assert_eq!(count("## A `b_c`, 0.3\n## A\n## A\n[a](#a-b_c-03) [b](#a) [c](#a-1)"), 0);
    assert_eq!(count("`a[1](b)`\n```\n[a](b)\n```"), 0);
}

#[test]
fn the_index_lists_every_page() {
    let (pages, index) = (read_pages(), read_page(INDEX.into()).text);
    assert_eq!(unlisted_pages(&pages, &index), Vec::<&Path>::new());
    let shortened = index.replace("](guide/", "](elsewhere/");
    assert!(unlisted_pages(&pages, &shortened).contains(&Path::new("docs/guide/hypertables.md")));
}

#[test]
fn only_two_pages_name_commits() {
    let faults: Vec<String> = read_pages().iter().flat_map(misplaced_commits).collect();
    assert!(faults.is_empty(), "{faults:#?}");
    let count = |text| misplaced_commits(&example_page(text)).len();
    assert_eq!(count("Measured at d791578, (`49aeeaa1`) and 6d58b3c-dirty."), 3);
    assert_eq!(count("effaced 65536003 other@fec3ba5 0193a6f0-7c2e-7b41-9d55-3f8a1c6e2b90"), 0);
}

fn repository_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Reads the pages at the top of the repository and all those below `docs`, in the order of their paths.
pub(crate) fn read_pages() -> Vec<Page> {
    let mut paths = BTreeSet::from(TOP_PAGES.map(PathBuf::from));
    let mut folders = vec![PathBuf::from("docs")];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(repository_root().join(&folder)).expect("it can be read") {
            let path = folder.join(entry.expect("it can be read").file_name());
            if repository_root().join(&path).is_dir() {
                folders.push(path);
            } else if is_markdown(&path) {
                paths.insert(path);
            }
        }
    }
    assert!(paths.len() > 30, "the pages were not found");
    paths.into_iter().map(read_page).collect()
}

fn read_page(path: PathBuf) -> Page {
    let text = fs::read_to_string(repository_root().join(&path)).expect("pages are text");
    Page { path, text }
}

fn example_page(text: &str) -> Page {
    Page { path: "docs/example".into(), text: text.to_owned() }
}

fn is_markdown(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

fn broken_links(page: &Page) -> Vec<String> {
    let folder = page.path.parent().expect("a page is in a folder");
    let resolves = |target: &str| {
        let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
        if file.is_empty() {
            return list_anchors(&page.text).contains(anchor);
        }
        let path = folder.join(file);
        path.is_relative()
            && repository_root().join(&path).exists()
            && (anchor.is_empty()
                || is_markdown(&path) && list_anchors(&read_page(path).text).contains(anchor))
    };
    let broken = list_relative_links(&page.text).into_iter().filter(|target| !resolves(target));
    broken.map(|target| format!("{}: {target}", page.path.display())).collect()
}

fn unlisted_pages<'a>(pages: &'a [Page], index: &str) -> Vec<&'a Path> {
    let listed: BTreeSet<PathBuf> =
        list_relative_links(index).iter().map(|target| Path::new("docs").join(target)).collect();
    let paths = pages.iter().map(|page| page.path.as_path());
    paths
        .filter(|path| path.starts_with("docs") && *path != Path::new(INDEX))
        .filter(|path| !listed.contains(*path))
        .collect()
}

/// Finds words of 7 to 40 hexadecimal digits with a letter and a digit, except in UUIDs and in another project's `name@hash`.
fn misplaced_commits(page: &Page) -> Vec<String> {
    if PAGES_WITH_COMMITS.iter().any(|allowed| page.path == Path::new(allowed)) {
        return Vec::new();
    }
    let words = page.text.split(|c: char| !c.is_alphanumeric() && !matches!(c, '@' | '-'));
    let is_uuid = |word: &str| word.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    let pieces = words.filter(|word| !is_uuid(word)).flat_map(|word| word.split('-'));
    let hashes = pieces.filter(|piece| {
        (7..=40).contains(&piece.len())
            && piece.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f'))
            && piece.contains(char::is_numeric)
            && piece.contains(char::is_alphabetic)
    });
    hashes.map(|hash| format!("{}: {hash}", page.path.display())).collect()
}

/// Returns the text outside of fenced blocks.
fn strip_fenced_blocks(text: &str) -> String {
    text.split("```").step_by(2).collect()
}

fn list_relative_links(text: &str) -> Vec<String> {
    let prose: String = strip_fenced_blocks(text).split('`').step_by(2).collect();
    let targets = prose.split("](").skip(1).map(|rest| rest.split_once(')').expect("it ends").0);
    targets.filter(|target| !target.contains("://")).map(str::to_owned).collect()
}

/// Derives the anchors of the headings as GitHub does. A repeated one gets the suffix `-1`, `-2` and so on.
fn list_anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for line in strip_fenced_blocks(text).lines().filter(|line| line.starts_with('#')) {
        let title = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        let stem = title.replace(|c: char| !c.is_alphanumeric() && !matches!(c, '-' | '_'), "");
        let mut anchor = stem.clone();
        let mut repeats = 0;
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{stem}-{repeats}");
        }
    }
    anchors
}
