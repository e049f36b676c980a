//! `x-swarm.backup`: what a backup does to a service, and its dump.

use protocol::{settings, wire::ServiceSpec};

use crate::{
    diagnostic::Result,
    extension::{DUMP_KEY, WRITERS_KEY},
    tree::Node,
};

/// Lets a failure anywhere in a pipeline fail the dump, if the shell can do that. `pg_dump | gzip` would otherwise always
/// succeed.
const STRICT_PIPELINES: &str = "(set -o pipefail) 2>/dev/null && set -o pipefail; ";

/// Reads the value of `writers` alone, or a mapping.
pub(super) fn add(backup: &Node, spec: &mut ServiceSpec) -> Result<()> {
    if backup.as_map().is_none() {
        return set_writers(backup, spec);
    }

    let [writers, dump] = backup.fields([WRITERS_KEY, DUMP_KEY])?;
    writers.read(|writers| set_writers(writers, spec))?;
    dump.read(|dump| set_dump(dump, spec)).map(drop)
}

fn set_writers(writers: &Node, spec: &mut ServiceSpec) -> Result<()> {
    match writers.as_text() {
        Some("stop") => spec.compose.get_or_insert_default().stops_for_backup = true,
        Some("pause" | settings::DEFAULT) => {}
        Some(_) | None => {
            return Err(writers.error("use pause or stop; a dump is `backup: {dump: COMMAND}`"));
        }
    }
    Ok(())
}

fn set_dump(dump: &Node, spec: &mut ServiceSpec) -> Result<()> {
    let words = match dump.as_text() {
        Some(settings::DEFAULT) => return Ok(()),
        Some(line) if line.trim().is_empty() => Vec::new(),
        Some(line) => vec!["sh".to_owned(), "-c".to_owned(), format!("{STRICT_PIPELINES}{line}")],
        None => dump.unless_null().texts()?,
    };

    if words.first().is_none_or(String::is_empty) {
        return Err(dump.error("write the command that prints the dump, or remove this key"));
    }
    if spec.is_job() {
        return Err(dump.error("a dump runs in a running task, so a job cannot have one"));
    }

    spec.compose.get_or_insert_default().dump_command = words;
    Ok(())
}
