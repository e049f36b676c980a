//! Keeps the meaning of the installed script.
//!
//! Without `--stop` or `--pause`, `swarmctl cluster backup` of release 0.6 interrupted no service, and now it does unless it
//! gets `--live`. The script gets that flag, and not its settings: a return to 0.6 replaces only the script.

use std::{env, fs, io, os::unix::fs::PermissionsExt, path::Path};

use node_os::{atomic_file::write_durable, blocking::spawn_blocking};

const NAME: &str = "swarm-backup";

/// The line of the script after which it has read its settings.
const END_OF_SETTINGS: &str = "\n    set +o allexport\n";

const ADDITION: &str = r#"
    # Added by swarmd, because later releases pause services unless they get --live.
    [[ " ${BACKUP_FLAGS[*]} " =~ \ --(stop|pause|live)\  ]] || BACKUP_FLAGS+=(--live)
"#;

/// Adapts the script on the path, if there is one.
pub(crate) async fn adapt_installed() -> io::Result<()> {
    let adapt_first = || {
        let path = env::var_os("PATH").unwrap_or_default();
        let folder = env::split_paths(&path).find(|folder| folder.join(NAME).is_file());

        folder.map_or(Ok(()), |folder| adapt(&folder))
    };
    spawn_blocking(adapt_first).await?
}

fn adapt(folder: &Path) -> io::Result<()> {
    let file = folder.join(NAME);
    let text = fs::read_to_string(&file)?;
    if text.contains(ADDITION) || !text.contains(END_OF_SETTINGS) {
        return Ok(());
    }

    let adapted = text.replacen(END_OF_SETTINGS, &format!("{END_OF_SETTINGS}{ADDITION}"), 1);
    let mode = fs::metadata(&file)?.permissions().mode();

    // A run that has begun keeps reading the old file.
    write_durable(folder, NAME, adapted.as_bytes(), mode)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn flags_without_a_mode_still_interrupt_no_service() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("swarm-backup");
        let script = format!(
            "set -eu; BACKUP_FLAGS=(\"$@\"){END_OF_SETTINGS}echo -n \"${{BACKUP_FLAGS[*]}}\""
        );
        fs::write(&file, script).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o750)).unwrap();

        adapt(folder.path()).unwrap();
        let adapted = fs::read(&file).unwrap();
        adapt(folder.path()).unwrap();

        assert_eq!(fs::read(&file).unwrap(), adapted);
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o750);
        for (flags, expected) in [
            (&[][..], "--live"),
            (&["--saved-elsewhere", "/a"], "--saved-elsewhere /a --live"),
            (&["--stop"], "--stop"),
        ] {
            let output = Command::new("bash").arg(&file).args(flags).output().unwrap();
            assert_eq!(output.stdout, expected.as_bytes(), "{output:?}");
        }
    }
}
