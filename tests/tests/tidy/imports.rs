//! The imports between the folders and files in the `src/` of a crate form no cycle.

use std::collections::BTreeSet;

use crate::{assert_none, sources::sources, type_names::crate_of};

/// The first name of a path.
fn first_name(path: &str) -> &str {
    let ends = |one: char| !(one.is_alphanumeric() || one == '_');
    path.trim_start().split(ends).next().unwrap_or_default()
}

/// The modules that a source file names after `crate::`, one by one or as a list in braces.
fn imported(text: &str) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    for path in text.split("crate::").skip(1) {
        let Some(list) = path.strip_prefix('{') else {
            names.insert(first_name(path));
            continue;
        };
        let mut depth = 1;
        for part in list.split_inclusive(['{', '}', ',']) {
            if depth == 1 {
                names.insert(first_name(part));
            }
            depth += usize::from(part.ends_with('{'));
            depth -= usize::from(part.ends_with('}'));
            if depth == 0 {
                break;
            }
        }
    }
    names.remove("");
    names
}

/// The imports that are part of a cycle, or lead from one cycle to another.
fn cyclic<'s>(mut imports: BTreeSet<(&'s str, &'s str)>) -> BTreeSet<(&'s str, &'s str)> {
    loop {
        let importers: BTreeSet<_> = imports.iter().map(|(importer, _)| *importer).collect();
        let targets: BTreeSet<_> = imports.iter().map(|(_, target)| *target).collect();
        let count = imports.len();
        imports
            .retain(|(importer, target)| targets.contains(importer) && importers.contains(target));
        if imports.len() == count {
            return imports;
        }
    }
}

#[test]
fn imports_are_found_in_texts() {
    let text = "use crate::{log::{self, traits::{Disk, File}}, store::View, supervised};\n\
                use crate::{\n    roles,\n    watch::Watch,\n};\n\
                let id = crate::ca::new(agent::ID);\n";
    let expected = ["ca", "log", "roles", "store", "supervised", "watch"];
    assert_eq!(imported(text), BTreeSet::from(expected));
}

#[test]
fn only_imports_of_cycles_are_reported() {
    let imports = [("a", "b"), ("b", "c"), ("c", "d"), ("d", "b"), ("d", "e"), ("e", "f")];
    let expected = [("b", "c"), ("c", "d"), ("d", "b")];
    assert_eq!(cyclic(imports.into()), BTreeSet::from(expected));
}

/// The folder or file of `src/` that a path below `src/` belongs to, and how it can name the root of its
/// crate without `crate::`.
fn module_of(file: &str) -> (&str, String) {
    let module = file.trim_end_matches(".rs").trim_end_matches("/mod");
    (first_name(module), "super::".repeat(module.split('/').count()))
}

#[test]
fn files_belong_to_their_folder_or_stand_alone() {
    assert_eq!(module_of("tree.rs"), ("tree", "super::".to_owned()));
    assert_eq!(module_of("raft/mod.rs"), ("raft", "super::".to_owned()));
    assert_eq!(module_of("raft/error.rs"), ("raft", "super::super::".to_owned()));
}

/// Tests may use any module, and comments may link to any.
#[test]
fn modules_of_a_crate_do_not_import_each_other() {
    let (sources, mut complaints) = (sources(), Vec::new());
    let mut count = 0;
    for name in BTreeSet::from_iter(sources.iter().filter_map(|source| crate_of(&source.path))) {
        if name == "tests" {
            continue;
        }
        let of_crate = sources.iter().filter(|source| crate_of(&source.path) == Some(name));
        let files = of_crate.filter_map(|source| {
            let (module, root) = module_of(source.path.split_once("/src/")?.1);
            let code = source.shipped().lines().filter(|line| !line.trim_start().starts_with("//"));
            Some((module, code.collect::<Vec<_>>().join("\n").replace(&root, "crate::")))
        });
        let files: Vec<_> = files.collect();
        let mut imports = BTreeSet::new();
        for (module, code) in &files {
            let others = imported(code).into_iter().filter(|other| other != module);
            imports.extend(others.map(|other| (*module, other)));
        }
        count += imports.len();
        let cyclic = cyclic(imports).into_iter();
        complaints.extend(cyclic.map(|(from, to)| format!("{name}: {from} imports {to}")));
    }
    assert!(count > 100, "too few were found: the search is wrong");
    assert_none("modules that import each other", &complaints);
}

#[test]
fn modules_of_the_stack_commands_do_not_import_each_other() {
    let sources = sources();

    for folder in ["stack", "stack/commands", "stack/project"] {
        let folder_name = folder.rsplit('/').next().unwrap_or_default();

        // The folder takes the place of the crate.
        let mut files = Vec::new();
        for source in sources.iter() {
            let Some(file) = source.path.strip_prefix(&format!("cli/src/{folder}/")) else {
                continue;
            };
            let (module, parent) = module_of(file);

            let code = source.shipped().replace("crate::", "").replace(&parent, "crate::");
            files.push((module, code.replace(&format!("{folder_name}::"), "crate::")));
        }

        let mut imports = BTreeSet::new();
        for (module, code) in &files {
            let others = imported(code).into_iter().filter(|other| other != module);
            imports.extend(others.map(|other| (*module, other)));
        }

        assert!(imports.len() > 5, "too few were found in {folder}: the search is wrong");
        assert_eq!(cyclic(imports), BTreeSet::new(), "in {folder}");
    }
}
