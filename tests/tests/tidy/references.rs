//! References in pages and comments: links, anchors and paths exist, and none leads out of the repository.

use std::{collections::BTreeSet, fs, iter, path::Path};

use crate::{
    assert_none, root,
    sources::{Source, pages, sources},
};

/// A word that begins with one of these is a path from the root of the repository.
const FOLDERS: &[&str] = &["actors/", "cli/src/", "docs/", "node/", "protocol/", "tests/"];

/// A word with one of these is a pattern, not a path.
const PLACEHOLDERS: [char; 7] = ['<', '>', '{', '}', '*', '$', '…'];

/// The numbered lines of a page, or the comments of a source file.
fn prose(file: &Source) -> impl Iterator<Item = (usize, &str)> {
    let is_page = file.path.ends_with(".md");
    file.text.lines().enumerate().filter_map(move |(index, line)| {
        let text = if is_page { line } else { line.split_once("//")?.1 };
        Some((index + 1, text))
    })
}

/// The targets of the links in a line of a page, except those to other sites.
fn links(line: &str) -> impl Iterator<Item = &str> {
    let targets = line.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://"))
}

fn is_path(word: &str) -> bool {
    let path = Path::new(word.split('#').next().unwrap_or(word));
    FOLDERS.iter().any(|folder| word.starts_with(folder))
        || path.extension().is_some_and(|extension| extension == "md" || extension == "rs")
}

/// The words of a text that look like paths of the repository, with their anchors.
fn paths(text: &str) -> impl Iterator<Item = &str> {
    let ends_word = |one: char| {
        !(one.is_alphanumeric() || "._-/#".contains(one) || PLACEHOLDERS.contains(&one))
    };
    text.split(ends_word)
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| !word.contains(PLACEHOLDERS) && is_path(word))
}

/// The anchors that GitHub gives to the headings of a page.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::<String>::new();
    let mut is_code = false;
    for line in page.lines() {
        is_code ^= line.starts_with("```");
        if is_code || !line.starts_with('#') {
            continue;
        }
        let heading = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        let is_kept = |one: &char| one.is_alphanumeric() || "-_".contains(*one);
        let anchor: String = heading.chars().filter(is_kept).collect();
        // A repeated heading gets a number.
        let suffixes = iter::once(String::new()).chain((1..).map(|number| format!("-{number}")));
        let mut names = suffixes.map(|suffix| format!("{anchor}{suffix}"));
        let unused = names.find(|name| !anchors.contains(name));
        anchors.extend(unused);
    }
    anchors
}

/// Whether a reference in a file leads to a file or folder of the repository, and to a heading if it has an
/// anchor.
fn resolves(reference: &str, file: &Path) -> bool {
    let (path, anchor) = reference.split_once('#').unwrap_or((reference, ""));
    let target = if path.is_empty() { file.to_owned() } else { file.with_file_name(path) };
    let root = root().canonicalize().expect("the root exists");
    let is_inside = target.canonicalize().is_ok_and(|target| target.starts_with(root));
    let has_anchor =
        || fs::read_to_string(&target).is_ok_and(|page| anchors(&page).contains(anchor));
    is_inside && (anchor.is_empty() || has_anchor())
}

/// Whether a text cites a numbered section or decision. The pages of the repository have anchors instead.
fn cites_number(text: &str) -> bool {
    let is_decision =
        |word: &str| word.strip_prefix('D').is_some_and(|number| number.parse::<u32>().is_ok());
    text.contains('§') || text.split(|one: char| !one.is_alphanumeric()).any(is_decision)
}

#[test]
fn anchors_are_those_of_github() {
    let page = "# The log\n```\n# a comment\n```\n## `swarmd`: flags, exit codes\n## The log\n";
    let expected = ["the-log", "swarmd-flags-exit-codes", "the-log-1"].map(str::to_owned);
    assert_eq!(anchors(page), BTreeSet::from(expected));
}

#[test]
fn paths_are_found_in_texts() {
    let text = "See `docs/a.md#b`, actors/state/src/log/. Then `logic/frame.rs` (../c.md).";
    let expected = ["docs/a.md#b", "actors/state/src/log/", "logic/frame.rs", "../c.md"];
    assert_eq!(paths(text).collect::<Vec<_>>(), expected);
    let text = "A `.rs` file, `docs/<page>.md`, `tests/*.rs`, `raft/` in /var/lib, and/or 1.5.";
    assert_eq!(paths(text).next(), None);
}

#[test]
fn numbered_citations_are_found() {
    for text in ["replaced at once (§5.1)", "architecture D14", "D3: one log"] {
        assert!(cites_number(text), "{text}");
    }
    assert!(!cites_number("Docker, ADR 4, RFC 9113, 3D, 0xD5"));
}

#[test]
fn links_resolve() {
    let mut count = 0;
    let mut broken = Vec::new();
    for page in pages() {
        let file = root().join(&page.path);
        for (number, line) in prose(&page) {
            for link in links(line) {
                count += 1;
                if !resolves(link, &file) {
                    broken.push(format!("{}:{number}: {link}", page.path));
                }
            }
        }
    }
    assert!(count > 10, "too few were found: the search is wrong");
    assert_none("broken links", &broken);
}

#[test]
fn named_paths_exist() {
    let (pages, sources) = (pages(), sources());
    // Pages and comments also name a source file by the end of its path.
    let is_source =
        |path: &str| sources.iter().any(|source| Path::new(&source.path).ends_with(path));
    let mut count = 0;
    let mut missing = Vec::new();
    for file in pages.iter().chain(&sources) {
        // A path begins at the root, or beside the file that names it.
        let starts = [root().join("README.md"), root().join(&file.path)];
        for (number, line) in prose(file) {
            for path in paths(line) {
                count += 1;
                if !is_source(path) && !starts.iter().any(|start| resolves(path, start)) {
                    missing.push(format!("{}:{number}: {path}", file.path));
                }
            }
        }
    }
    assert!(count > 100, "too few were found: the search is wrong");
    assert_none("paths that do not exist", &missing);
}

#[test]
fn texts_cite_no_numbered_sections() {
    let (pages, sources) = (pages(), sources());
    let mut citations = Vec::new();
    for file in pages.iter().chain(&sources) {
        let cited = prose(file).filter(|(_, line)| cites_number(line));
        citations.extend(cited.map(|(number, line)| format!("{}:{number}: {line}", file.path)));
    }
    assert_none("citations of documents outside the repository", &citations);
}
