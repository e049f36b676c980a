//! Tells what editors, builds and test runs leave in a checkout from the files that a service needs. Git ignores both
//! kinds, but a clone that lacks only leftovers has lost nothing.

/// Folders of caches, logs and reports. The result of a build, such as `dist` or `vendor`, is no leftover: a service runs
/// it, and cannot build it again in a read-only mount.
const FOLDERS: &str = "__pycache__ cache coverage htmlcov log logs obj temp tmp";

/// Services run or serve what is in these hidden folders. All others belong to tools.
const HIDDEN_RESULTS: [&str; 4] = [".next", ".output", ".venv", ".well-known"];

/// The extensions of compiled files, logs, and the copies that editors make.
const EXTENSIONS: &str = "a bak cache class egg-info iml log map o orig out pid pyc pyo rej swo swp tmp \
    tsbuildinfo";

/// File managers and test runs write these files.
const FILES: [&str; 4] = ["Thumbs.db", "desktop.ini", "coverage.xml", "junit.xml"];

/// Services read these hidden files. All others belong to tools.
const HIDDEN_SETTINGS: [&str; 3] = [".env", ".htaccess", ".htpasswd"];

/// Whether a folder with this name is a leftover.
pub(super) fn is_folder(name: &str) -> bool {
    if name.starts_with('.') {
        return !HIDDEN_RESULTS.contains(&name);
    }

    is_listed(name, FOLDERS) || has_listed_extension(name)
}

/// Whether a file with this name is a leftover.
pub(super) fn is_file(name: &str) -> bool {
    if name.starts_with('.') {
        return !HIDDEN_SETTINGS.contains(&name);
    }

    let is_of_editor = name.starts_with('#') || name.ends_with('~');
    let is_rotated_log = name.contains(".log.");
    // Each checkout has its own `compose.override.yml`, which no service reads.
    let is_override = name.contains("compose.override.");

    is_of_editor
        || is_rotated_log
        || is_override
        || FILES.contains(&name)
        || has_listed_extension(name)
}

/// Whether a name is like `app.3f2a.js`. The next build has another checksum in it.
pub(super) fn is_bundle(name: &str) -> bool {
    let Some((stem, "js" | "css")) = name.rsplit_once('.') else { return false };
    stem.contains(|letter: char| letter.is_ascii_digit())
}

fn has_listed_extension(name: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(_, extension)| is_listed(extension, EXTENSIONS))
}

fn is_listed(word: &str, list: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_editors_and_builds_are_leftovers() {
        for name in [".DS_Store", "app.pyc", "error.log", "error.log.1", "page~"] {
            assert!(is_file(name), "{name}");
        }
    }

    #[test]
    fn settings_and_data_are_no_leftovers() {
        for name in [".env", ".htpasswd", "key.pem", "config.js", "shop.db", "catalog"] {
            assert!(!is_file(name), "{name}");
        }
    }
}
