//! Asks Git which files it tracks at a path.

use std::{
    env,
    ffi::{OsStr, OsString},
    fs::{self, Permissions},
    io,
    os::unix::{
        ffi::OsStrExt,
        fs::{MetadataExt, PermissionsExt},
    },
    path::Path,
    process::Stdio,
    time::Duration,
};

use protocol::project_path::may_be_data;
use tempfile::TempDir;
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

    match list_files(repository, inner, &[], None).await {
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
    let Ok(blank) = blank_git_folder() else { return false };
    let Some(listing) = list_files(repository, inner, &flags, Some(blank.path())).await else {
        return false;
    };

    // Any other tag is that of a changed, untracked or unwatched file. Git does not look into a submodule.
    let is_unchanged = |line: &[u8]| line.starts_with(b"H ") && !line.starts_with(b"H 160000");
    let mut lines = listing.split(|byte| *byte == 0).filter(|line| !line.is_empty());
    !listing.is_empty() && lines.all(is_unchanged)
}

/// Returns a stand-in for `.git` that has no settings. To compare a file, Git would run the filters that the real one names,
/// and a container that mounts the project folder can write those.
fn blank_git_folder() -> io::Result<TempDir> {
    let blank = TempDir::new()?;
    fs::create_dir(blank.path().join("objects"))?;
    fs::create_dir(blank.path().join("refs"))?;
    fs::write(blank.path().join("HEAD"), "ref: refs/heads/main\n")?;

    // Git runs as another user.
    for name in ["", "objects", "refs", "HEAD"] {
        fs::set_permissions(blank.path().join(name), Permissions::from_mode(0o755))?;
    }
    Ok(blank)
}

fn repository_of(path: &Path) -> Option<&Path> {
    path.ancestors().find(|folder| folder.join(".git").exists())
}

/// Returns what `git ls-files` lists within `inner`. Each entry is followed by a zero byte. With `git_folder`, Git takes only
/// the index from the repository.
async fn list_files(
    repository: &Path,
    inner: &Path,
    flags: &[&str],
    git_folder: Option<&Path>,
) -> Option<Vec<u8>> {
    let owner = repository.join(".git").symlink_metadata().ok()?;

    // The settings of a repository can name programs, so Git gets only the rights of its owner.
    let mut git = Command::new("git");
    git.uid(owner.uid()).gid(owner.gid());
    git.env_clear().envs(env::var_os("PATH").map(|folders| ("PATH", folders)));
    if let Some(git_folder) = git_folder {
        git.env("GIT_DIR", git_folder).env("GIT_WORK_TREE", repository);
        git.env("GIT_INDEX_FILE", repository.join(".git/index"));
    }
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

    #[tokio::test]
    async fn comparison_runs_no_filter_of_the_repository() {
        let project = TempDir::new().unwrap();
        let page = project.path().join("page");
        let script = "git init && echo old >page && git add page && touch -d 2020-01-01 page && \
                      echo '* filter=x' >.git/info/attributes && git config filter.x.clean 'touch ran; cat'";
        let prepared = Command::new("sh").args(["-c", script]).current_dir(&project).output().await;
        assert!(prepared.unwrap().status.success());

        assert!(is_all_tracked(&page, project.path()).await);
        assert!(!project.path().join("ran").exists());
    }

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
