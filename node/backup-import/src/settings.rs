//! The settings file of the script, as bash reads it.

use std::{
    collections::BTreeMap,
    env,
    path::{Path, PathBuf},
};

use tokio::process::Command;

use crate::{obstacle::Obstacle, programs};

const READER: &str = include_str!("read_settings.sh");

/// Returns the file that the script reads.
pub(crate) fn path() -> PathBuf {
    env::var_os("SWARM_BACKUP_SETTINGS").map_or("/etc/default/swarm-backup".into(), PathBuf::from)
}

/// The words of each variable. They include credentials, so this is not `Debug`.
pub(crate) struct Settings(BTreeMap<String, Vec<String>>);

impl Settings {
    /// Runs the file with the environment that a service of systemd has.
    pub(crate) async fn read(file: &Path) -> Result<Self, Obstacle> {
        let mut bash = Command::new("bash");
        bash.args(["-c", READER, "swarm-backup"]).arg(file).current_dir("/");
        bash.env_clear().env("USER", "root").env("LOGNAME", "root");
        bash.envs(env::var_os("PATH").map(|folders| ("PATH", folders)));
        let printed = programs::run(&mut bash).await?;

        let fields = Vec::from_iter(printed.text.split('\0'));
        let mut variables = BTreeMap::<String, Vec<String>>::new();
        for [name, value] in fields.as_chunks().0 {
            variables.entry((*name).to_owned()).or_default().push((*value).to_owned());
        }

        if !printed.has_succeeded || !variables.contains_key("end") {
            return Err(Obstacle(format!(
                "bash cannot read {}. Correct the error that `swarm-backup run` prints",
                file.display()
            )));
        }
        Ok(Self(variables))
    }

    pub(crate) fn words(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns `None` for a variable that is absent or empty.
    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.words(name).first().map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Returns the name and the command of each line `DUMPS[name]=command`.
    pub(crate) fn dumps(&self) -> impl Iterator<Item = (&String, &String)> {
        self.words("dump_names").iter().zip(self.words("dump_commands"))
    }

    /// Fails if the settings make the script do something that the cluster would not.
    pub(crate) fn check_is_ordinary(&self) -> Result<(), Obstacle> {
        if let Some(program) = self.value("functions") {
            return Err(Obstacle::needs_own_setup(format!(
                "its settings replace {program} with a function"
            )));
        }
        if self.value("SWARM_CONTEXT").is_some() {
            return Err(Obstacle::needs_own_setup(
                "it saves the cluster of a context, which may be another one",
            ));
        }
        Ok(())
    }

    #[cfg(test)]
    pub(crate) async fn of_text(text: &str) -> Result<Self, Obstacle> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();

        Self::read(file.path()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn settings_are_a_program_that_may_come_from_windows() {
        let text = "\u{feff}box=example.com\r\necho noise\r\nRESTIC_REPOSITORY=sftp:$box:$(echo swarm)\r\n\
                    KEEP+=(--keep-monthly 3)\r\nDUMPS[db.sql]='a \"b\"'\r\n";
        let settings = Settings::of_text(text).await.unwrap();

        assert_eq!(settings.value("RESTIC_REPOSITORY"), Some("sftp:example.com:swarm"));
        assert_eq!(settings.words("KEEP")[5..], ["4", "--keep-monthly", "3"]);
        assert_eq!(Vec::from_iter(settings.dumps()), [(&"db.sql".into(), &"a \"b\"".into())]);
        assert!(settings.value("HOME").unwrap().starts_with('/'));
    }

    #[tokio::test]
    async fn faulty_settings_are_not_quoted() {
        for text in ["KEY='planted", "planted", "A=$planted", "exit 0"] {
            let obstacle = Settings::of_text(text).await.err().expect(text).0;

            assert!(obstacle.starts_with("bash cannot read") && !obstacle.contains("planted"));
        }
    }

    #[tokio::test]
    async fn replaced_program_or_another_cluster_is_an_obstacle() {
        for (text, is_ordinary) in [
            ("helper() { :; }", true),
            ("restic() { command restic --limit-upload 100 \"$@\"; }", false),
            ("SWARM_CONTEXT=prod", false),
        ] {
            let settings = Settings::of_text(text).await.unwrap();

            assert_eq!(settings.check_is_ordinary().is_ok(), is_ordinary, "{text}");
        }
    }
}
