//! Asks Git which files it tracks at a path.

use std::{
    env,
    ffi::{OsStr, OsString},
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::Path,
    process::Stdio,
    time::Duration,
};

use protocol::project_path::may_be_data;
use tokio::{process::Command, time::timeout};

/// How long Git has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// What Git tracks at a path.
#[derive(Debug, PartialEq)]
pub(crate) enum TrackedFiles {
    /// Nothing but these placeholders, such as `.gitkeep`, which only make a clone have the folder. There may be none.
    Placeholders(Vec<OsString>),
    Content,
    /// The path is in a repository, and Git is absent or has failed.
    Unknown,
}

pub(crate) async fn find(path: &Path) -> TrackedFiles {
    let Some(repository) = repository_of(path) else {
        return TrackedFiles::Placeholders(Vec::new());
    };
    let inner = path.strip_prefix(repository).unwrap_or(path);

    match list_files(repository, inner, &[]).await {
        Some(listing) => classify(&listing, inner),
        None => TrackedFiles::Unknown,
    }
}

/// Whether the repository of a `project` folder has every file at a path as it is now.
pub(crate) async fn is_all_tracked(path: &Path, project: &Path) -> bool {
    let Some(repository) = repository_of(path).filter(|top| project.starts_with(top)) else {
        return false;
    };
    let inner = path.strip_prefix(repository).unwrap_or(path);

    let flags = ["-v", "--stage", "--modified", "--others", "--directory", "--no-empty-directory"];
    let Some(listing) = list_files(repository, inner, &flags).await else { return false };

    // Any other tag is that of a changed, untracked or unwatched file. Git does not look into a submodule.
    let is_unchanged = |line: &[u8]| line.starts_with(b"H ") && !line.starts_with(b"H 160000");
    let mut lines = listing.split(|byte| *byte == 0).filter(|line| !line.is_empty());
    !listing.is_empty() && lines.all(is_unchanged)
}

fn repository_of(path: &Path) -> Option<&Path> {
    path.ancestors().find(|folder| folder.join(".git").exists())
}

/// Returns what `git ls-files` lists within `inner`. Each entry is followed by a zero byte.
async fn list_files(repository: &Path, inner: &Path, flags: &[&str]) -> Option<Vec<u8>> {
    let owner = repository.join(".git").symlink_metadata().ok()?;

    // The settings of a repository can name programs, so Git gets only the rights of its owner.
    let mut git = Command::new("git");
    git.uid(owner.uid()).gid(owner.gid());
    git.env_clear().envs(env::var_os("PATH").map(|folders| ("PATH", folders)));
    git.args(["--literal-pathspecs", "-c", "core.fsmonitor=", "ls-files", "-z"]);
    git.args(flags).arg("--").arg(Path::new(".").join(inner));
    git.current_dir(repository).stdin(Stdio::null()).kill_on_drop(true);

    let answer = timeout(ANSWER_TIMEOUT, git.output()).await.ok()?;
    let output = answer.ok()?;
    output.status.success().then_some(output.stdout)
}

fn classify(listing: &[u8], inner: &Path) -> TrackedFiles {
    let mut placeholders = Vec::new();

    for file in listing.split(|byte| *byte == 0).filter(|file| !file.is_empty()) {
        let file = Path::new(OsStr::from_bytes(file));
        let name = file.file_name().unwrap_or_default();

        if file.parent() != Some(inner) || may_be_data(name) {
            return TrackedFiles::Content;
        }
        placeholders.push(name.to_owned());
    }
    TrackedFiles::Placeholders(placeholders)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_like_gitkeep_directly_in_the_folder_are_placeholders() {
        let tracked = |listing: &[u8]| classify(listing, Path::new("data"));

        assert_eq!(
            tracked(b"data/.gitkeep\0"),
            TrackedFiles::Placeholders(vec![".gitkeep".into()])
        );
        assert_eq!(tracked(b"data/.gitkeep\0data/seed.sql\0"), TrackedFiles::Content);
        assert_eq!(tracked(b"data/.htaccess\0"), TrackedFiles::Content);
        assert_eq!(tracked(b"data/log/.gitkeep\0"), TrackedFiles::Content);
        assert_eq!(tracked(b"data\0"), TrackedFiles::Content);
    }
}
