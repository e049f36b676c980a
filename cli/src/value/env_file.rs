//! Environment variables, and files with them.

use compose::notation::variables;

use super::Invalid;
use crate::input::FileCache;

/// Parses a variable. As in Docker, a name alone gets the value that it has in this process, and stays
/// without one if it is not set.
pub(crate) fn variable(text: &str) -> Result<String, Invalid> {
    if text.is_empty() || text.starts_with('=') {
        return Err(Invalid::new("an environment variable has no name: use NAME=VALUE"));
    }
    let own = (!text.contains('=')).then(|| std::env::var(text).ok()).flatten();
    Ok(own.map_or_else(|| text.to_owned(), |value| format!("{text}={value}")))
}

/// Returns the variables of several files.
pub(crate) fn env_files(paths: &[String], files: &FileCache) -> Result<Vec<String>, Invalid> {
    let mut all = Vec::new();
    for path in paths {
        let wrong = |why: &dyn std::fmt::Display| Invalid::new(format!("env file {path}: {why}"));
        let data = files.read(path).map_err(|error| wrong(&error))?;
        let own = |name: &str| std::env::var(name).ok();
        all.extend(variables(data, own).map_err(|error| wrong(&error))?);
    }
    Ok(all)
}
