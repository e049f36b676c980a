//! Files with environment variables.

use std::fs;

use compose::notation::variables;

use super::Invalid;

/// Returns the variables of several files.
pub(crate) fn env_files(paths: &[String]) -> Result<Vec<String>, Invalid> {
    let mut all = Vec::new();
    for path in paths {
        let wrong = |why: &dyn std::fmt::Display| Invalid::new(format!("env file {path}: {why}"));
        let text = fs::read_to_string(path).map_err(|error| wrong(&error))?;
        let own = |name: &str| std::env::var(name).ok();
        all.extend(variables(&text, own).map_err(|error| wrong(&error))?);
    }
    Ok(all)
}
