//! Describes the folder of a project, so that the leader recognises it after a move, and tells it from a namesake.

use std::{os::unix::fs::MetadataExt, path::Path, process::Command, time::UNIX_EPOCH};

use protocol::swarm::{ProjectOrigin, UsedPlace};
use ring::digest::{SHA256, digest};

use crate::pipeline;

pub(super) fn of_folder(folder: &Path) -> ProjectOrigin {
    let folder = folder.canonicalize().unwrap_or(folder.to_owned());
    let hash = |remote: String| digest(&SHA256, remote.as_bytes()).as_ref().to_vec();

    ProjectOrigin {
        folder: folder.display().to_string(),
        folder_identity: identity(&folder).unwrap_or_default(),
        remote_hash: remote(&folder).map(hash).unwrap_or_default().into(),
        is_outside_ci: !pipeline::is_ci(),
    }
}

/// Resolves the links in the folders from which Docker Compose has created these `volumes`. Compose records a folder as
/// the shell names it, so the project's own folder could otherwise count as that of a namesake.
pub(super) fn resolve_compose_folders(volumes: &mut [UsedPlace]) {
    for origin in volumes.iter_mut().filter_map(|volume| volume.origin.as_mut()) {
        if let Ok(resolved) = Path::new(&origin.folder).canonicalize() {
            origin.folder = resolved.display().to_string();
        }
    }
}

/// Whether a folder is the one from which a project was `last` deployed.
pub(crate) fn is_last_checkout(folder: &Path, last: &ProjectOrigin) -> bool {
    let present = of_folder(folder);
    let has_identity = !present.folder_identity.is_empty();

    present.folder_identity == last.folder_identity
        && (has_identity || present.folder == last.folder)
}

/// Whether this machine has the folder of an origin at its recorded path.
pub(super) fn still_exists(origin: &ProjectOrigin) -> bool {
    identity(Path::new(&origin.folder)).as_ref() == Some(&origin.folder_identity)
}

/// The inode alone would not identify a folder, because file systems reuse it at once.
pub(super) fn identity(folder: &Path) -> Option<String> {
    let metadata = folder.metadata().ok()?;
    let birth =
        metadata.created().ok()?.duration_since(UNIX_EPOCH).ok().filter(|age| !age.is_zero())?;

    Some(format!("{}-{}", metadata.ino(), birth.as_nanos()))
}

pub(super) fn repository(path: &Path) -> Option<&Path> {
    path.ancestors().find(|outer| outer.join(".git").exists())
}

fn remote(folder: &Path) -> Option<String> {
    let url = git_output(repository(folder)?, &["config", "--get", "remote.origin.url"])?;
    repository_name(&url)
}

/// Returns the abbreviated commit that a folder has checked out, followed by `-dirty` if a tracked file in it differs.
pub(super) fn commit(folder: &Path) -> Option<String> {
    repository(folder)?;
    let hash = git_output(folder, &["rev-parse", "--short=12", "HEAD"])?;

    // Without optional locks, Git leaves the index alone, which root would otherwise take from its owner.
    let status = ["--no-optional-locks", "status", "--porcelain", "--untracked-files=no", "."];
    let is_clean = git_output(folder, &status)?.is_empty();

    Some(if is_clean { hash } else { format!("{hash}-dirty") })
}

fn git_output(folder: &Path, arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).current_dir(folder).output().ok()?;

    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns the owner and the name of a repository, which are the same over SSH and HTTPS, and through any alias of its
/// host. A local path says nothing.
fn repository_name(url: &str) -> Option<String> {
    let path = url.trim_end_matches('/').trim_end_matches(".git").to_lowercase();
    let mut parts = path.rsplit(['/', ':', '@']);

    let name = parts.next()?;
    let owner = parts.next()?;
    url.contains(':').then(|| format!("{owner}/{name}"))
}

/// Whether a project has the name that Compose derives from a folder.
pub(super) fn is_named_after(project: &str, folder: &str) -> bool {
    let essence =
        |name: &str| name.to_lowercase().replace(|sign: char| !sign.is_ascii_alphanumeric(), "");
    folder.rsplit('/').next().map(essence) == Some(essence(project))
}

/// Whether the `last` folder of a project is an unrelated one of its name, and still exists. CI jobs leave such folders.
pub(super) fn has_namesake(project: &str, last: &ProjectOrigin, present: &ProjectOrigin) -> bool {
    let is_other = last.folder_identity != present.folder_identity;

    let is_namesake = still_exists(last) && is_other && is_named_after(project, &last.folder);
    is_namesake && !pipeline::is_ci() && !are_clones(&last.folder, &present.folder)
}

/// Whether two folders have the same place in clones of one repository.
pub(super) fn are_clones(one: &str, other: &str) -> bool {
    let path_in_repository = |folder: &Path| git_output(folder, &["rev-parse", "--show-prefix"]);
    let first_commits =
        |folder: &Path| git_output(folder, &["rev-list", "--max-parents=0", "HEAD"]);
    let have_same = |fact: fn(&Path) -> Option<String>| {
        fact(Path::new(one)).is_some_and(|value| Some(value) == fact(Path::new(other)))
    };

    // A shallow clone, as in CI, lacks the first commit, so only its remote can tell.
    have_same(path_in_repository) && (have_same(remote) || have_same(first_commits))
}

/// Returns the name under which the record has a compose file. Inside a repository, it is the same in every clone.
pub(crate) fn file_key(file: &Path) -> String {
    let file = file.canonicalize().unwrap_or(file.to_owned());
    let in_repository = repository(&file).and_then(|top| file.strip_prefix(top).ok());

    in_repository.unwrap_or(&file).display().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_is_dirty_only_while_a_tracked_file_differs() {
        let folder = tempfile::tempdir().unwrap();
        let git = |line: &str| git_output(folder.path(), &Vec::from_iter(line.split(' '))).unwrap();
        let write =
            |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
        git("init");
        assert_eq!(commit(folder.path()), None);

        write("compose.yaml", "first");
        git("add .");
        git("-c user.name=a -c user.email=a@example.com commit -m first");
        write("untracked", "data");
        let hash = git("rev-parse --short=12 HEAD");
        assert_eq!(commit(folder.path()), Some(hash.clone()));

        write("compose.yaml", "edited");
        assert_eq!(commit(folder.path()), Some(format!("{hash}-dirty")));
    }

    #[test]
    fn checkouts_without_common_history_are_clones_if_they_have_the_same_remote() {
        let checkout = |url: &str| {
            let folder = tempfile::tempdir().unwrap();
            git_output(folder.path(), &["init"]).unwrap();
            git_output(folder.path(), &["remote", "add", "origin", url]).unwrap();
            folder
        };
        let first = checkout("git@host:acme/shop.git");

        for (url, expected) in [("https://host/acme/shop", true), ("https://host/acme/blog", false)]
        {
            let second = checkout(url);
            let second_path = second.path().to_str().unwrap();

            assert_eq!(are_clones(first.path().to_str().unwrap(), second_path), expected, "{url}");
        }
    }

    #[test]
    fn repository_has_one_name_under_all_its_urls() {
        for url in [
            "git@host:acme/shop.git",
            "https://user:token@host/Acme/shop/",
            "ssh://git@alias:22/acme/shop",
        ] {
            assert_eq!(repository_name(url).as_deref(), Some("acme/shop"), "{url}");
        }
        assert_eq!(repository_name("/srv/shop"), None);
    }

    #[test]
    fn folder_of_compose_is_recognised_through_a_link() {
        let parent = tempfile::tempdir().unwrap();
        let link = parent.path().join("shop");
        std::os::unix::fs::symlink(parent.path(), &link).unwrap();

        let origin = ProjectOrigin { folder: link.display().to_string(), ..Default::default() };
        let mut volumes = [UsedPlace { origin: Some(origin), ..Default::default() }];
        resolve_compose_folders(&mut volumes);

        assert_eq!(volumes[0].origin.as_ref().unwrap().folder, of_folder(&link).folder);
    }
}
