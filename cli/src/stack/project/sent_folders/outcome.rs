//! Tells the user what the answers of the nodes mean for a folder. Its *key* is its name in the project, such as `./app`.

use std::path::{Path, PathBuf};

use protocol::{
    finding::{Finding, FindingCode},
    remedy,
    swarm::{FolderComparison, PathSample, folder_comparison::State},
};

/// Fails if both the user and tasks have changed a file. The error names the choices.
pub(super) fn check_uncontested(key: &str, copies: &[FolderComparison]) -> Result<(), String> {
    for copy in copies {
        if let Some(contested) = copy.merge.as_ref().and_then(|merge| merge.contested.as_ref()) {
            return Err(format!(
                "{} changed both here and on node {}: {}",
                listed(key, contested),
                copy.node_name,
                advise_data_or_source(key, contested)
            ));
        }
    }
    Ok(())
}

/// Returns messages for the user about what each node will do when it merges the local folder `key`, such as `./app`,
/// into its copy: which files it replaces or deletes, which local changes it leaves out because tasks keep data
/// there, and which files it keeps although the local folder lacks them. A node that has planned no merge adds no
/// message.
pub(super) fn planned(key: &str, copies: &[FolderComparison]) -> Vec<Finding> {
    let mut findings = Vec::new();

    for copy in copies {
        let node = &copy.node_name;
        let Some(merge) = &copy.merge else { continue };

        for (verb, paths) in [("Replacing", &merge.replaced), ("Deleting", &merge.deleted)] {
            if let Some(paths) = paths {
                findings.push(
                    FindingCode::FolderChanged.about(key, format!("{verb} {}", listed(key, paths))),
                );
            }
        }

        // If the node cannot tell sent files from data, `unsent` reports the whole folder instead of single files.
        let knows_sent_files = copy.state() != State::Unknown;
        if knows_sent_files && let Some(paths) = &merge.withheld {
            let message = format!(
                "the changes of {} are not sent, because node {node} has data there",
                listed(key, paths)
            );
            findings.push(
                FindingCode::FolderUnsent
                    .about(key, message)
                    .with_remedy(advise_data_or_source(key, paths)),
            );
        }

        // These files are missing from the local folder. Git ignores them, so they may be data, and are not deleted.
        if let Some(paths) = &merge.missing {
            let message = format!(
                "node {node} keeps {}, which this folder lacks and Git ignores",
                listed(key, paths)
            );
            findings.push(
                FindingCode::FilesKept
                    .about(key, message)
                    .with_remedy(advise_data_or_source(key, paths)),
            );
        }
    }
    findings
}

pub(super) fn overwritten(key: &str, volume: &str) -> Finding {
    let message = format!(
        "{key}: if --overwrite replaces files that tasks have written, the old files are kept on \
         the node, in `overwritten-TIME` beside the data of volume {volume}"
    );
    FindingCode::FolderOverwritten.about(key, message)
}

pub(super) fn empty(key: &str) -> Finding {
    let finding = FindingCode::FolderUnsent.about(key, format!("{key} is empty, and is not sent"));
    finding.with_remedy(format!("`up --overwrite {key}` deletes the files sent earlier"))
}

/// Names the nodes that lack the content of a folder.
pub(super) fn unsent(key: &str, copies: &[FolderComparison]) -> Vec<Finding> {
    let messages = copies.iter().filter_map(|copy| describe_unsent(key, copy));
    messages.map(|message| FindingCode::FolderUnsent.about(key, message)).collect()
}

/// Says why a node lacks the content of a folder, and what the user can do. Returns `None` if it has that content.
fn describe_unsent(key: &str, copy: &FolderComparison) -> Option<String> {
    let node = &copy.node_name;
    let reason = match copy.state() {
        State::Absent | State::Current => return None,
        State::Outdated => {
            return Some(format!(
                "the changes of {key} reach node {node} when a task that mounts the folder \
                 starts, unless tasks have written to the same files; `swarmctl ps` reports such \
                 a conflict"
            ));
        }
        State::Unknown if !copy.failure.is_empty() => {
            return Some(format!("changes of {key} are not sent: {}", copy.failure));
        }
        // All its files are declared as data.
        State::Unknown if copy.merge.as_ref().is_some_and(|merge| merge.withheld.is_none()) => {
            return None;
        }
        State::Unknown => "it is not known which of its files were sent".to_owned(),
        State::Changed => format!("tasks have written to {}", copy.changed_paths.join(", ")),
    };

    let remedy = ways_past_data(key);
    Some(format!("{key} is not sent, because it holds data on node {node}: {reason}. {remedy}"))
}

/// Says how the local files can reach a folder whose data is not told apart from its source. It never offers to declare the
/// project folder itself as data, because no code would be sent again.
fn ways_past_data(key: &str) -> String {
    let mut ways = format!(
        "To send your files, first declare each file and folder in it that holds data, as in \
         `x-swarm: {{files: {{{inner}: data}}}}`. {overwrite} then replaces all other files on the \
         node with yours",
        inner = in_project(key, "PATH"),
        overwrite = remedy::up_with_overwrite(key)
    );

    if Path::new(key) != Path::new(".") {
        ways += &format!(". If all of it is data, and should never be sent, declare {key} itself");
    }
    ways
}

/// Tells the user how to mark some files under `x-swarm.files`: as `data`, which the node keeps, or as `source`,
/// which follows the local folder. For many files, it names the folder that contains them all, unless that is the
/// whole project.
fn advise_data_or_source(key: &str, paths: &PathSample) -> String {
    let mut named = Vec::from_iter(paths.first.iter().map(|path| in_project(key, path)));
    let common = in_project(key, &paths.common);
    if paths.count > named.len() as u64 && common != "." {
        named = vec![common];
    }

    let entries = Vec::from_iter(named.iter().map(|path| format!("{path:?}: data")));
    format!(
        "to keep what the node has, add `x-swarm: {{files: {{{}}}}}` at the top of the compose \
         file; to follow this folder, write `source` for `data`",
        entries.join(", ")
    )
}

fn listed(key: &str, paths: &PathSample) -> String {
    let named = Vec::from_iter(paths.first.iter().map(|path| in_project(key, path))).join(", ");

    match paths.count.saturating_sub(paths.first.len() as u64) {
        0 => named,
        others => format!("{named} and {others} more"),
    }
}

fn in_project(key: &str, path: &str) -> String {
    // Collecting the components drops a trailing slash.
    PathBuf::from_iter(&Path::new(key).join(path)).display().to_string()
}
