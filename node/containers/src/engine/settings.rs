//! The settings of an engine that its API does not tell: those in its `daemon.json` and on its
//! command line.

use std::{fs, path::Path};

use protocol::text_file;
use serde_json::Value;
use tokio::net::UnixStream;

use crate::{EngineAddress, engine::answers::texts};

/// The usual folder of `daemon.json` and `certs.d`.
pub const SETTINGS_FOLDER: &str = "/etc/docker";

const PID_FILE: &str = "/run/docker.pid";
const INIT_PID: i32 = 1;

/// The settings of the engine on this machine. What cannot be read counts as not set.
#[derive(Debug, Default)]
pub(crate) struct EngineSettings {
    /// The content of `daemon.json`.
    file: Value,
    /// The command line, in which `--flag=value` is two words.
    words: Vec<String>,
}

impl EngineSettings {
    /// Reads the command line of the engine's process, and its `daemon.json`.
    pub(crate) async fn read(address: &EngineAddress) -> Self {
        let pid = engine_pid(address).await;
        let command = pid.and_then(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).ok());
        Self::of_command(&command.unwrap_or_default())
    }

    /// Parses the engine's command line, whose words end with NUL as in `/proc`. Also reads the
    /// file that `--config-file` names, or else the usual `daemon.json`.
    fn of_command(line: &str) -> Self {
        let words = line.split('\0').flat_map(|word| word.splitn(2, '='));
        let only_flags = Self { words: words.map(str::to_owned).collect(), file: Value::Null };

        let path = match only_flags.get("config-file").pop() {
            Some(named) => named.into(),
            None => Path::new(SETTINGS_FOLDER).join("daemon.json"),
        };
        let text = text_file::decode(&fs::read(path).unwrap_or_default()).unwrap_or_default();
        let file = serde_json::from_str(&text).unwrap_or_default();
        Self { file, ..only_flags }
    }

    /// Returns the values of a setting such as `dns-opt`: first from the command line, then from
    /// `daemon.json`.
    pub(crate) fn get(&self, flag: &str) -> Vec<String> {
        let mut values = Vec::new();
        for pair in self.words.windows(2) {
            if let [name, value] = pair
                && name.strip_prefix("--") == Some(flag)
            {
                values.extend(value.split(',').map(str::to_owned));
            }
        }

        // The key in the file can be the plural, such as `dns-opts`. Its value is a string or a list.
        for entry in [&self.file[flag], &self.file[format!("{flag}s")]] {
            match entry.as_str() {
                Some(value) => values.push(value.to_owned()),
                None => values.extend(texts(entry).map(str::to_owned)),
            }
        }
        values
    }
}

/// Finds the process of the engine by its socket, or else by its PID file.
pub(crate) async fn engine_pid(address: &EngineAddress) -> Option<i32> {
    match socket_creator(address).await {
        Some(pid) if pid > INIT_PID => Some(pid),
        // The socket does not reveal the engine, as when systemd (PID 1) has created it on the
        // engine's behalf.
        Some(_) | None => fs::read_to_string(PID_FILE).ok()?.trim().parse().ok(),
    }
}

/// Returns the process that has created the Unix socket of an engine.
pub(crate) async fn socket_creator(address: &EngineAddress) -> Option<i32> {
    let EngineAddress::Unix(path) = address else { return None };
    let connection = UnixStream::connect(path).await.ok()?;
    connection.peer_cred().ok()?.pid()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_come_from_flags_and_from_the_file_that_they_name() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let saved_on_windows = "\u{feff}{\"dns-opts\": [\"a\"],\r\n\"host-gateway-ip\": \"b\"}";
        fs::write(&file, saved_on_windows).unwrap();
        let command =
            format!("dockerd\0--dns=c\0--dns\0d\0--config-file\0{}\0", file.path().display());

        let settings = EngineSettings::of_command(&command);

        assert_eq!(settings.get("dns-opt"), ["a"]);
        assert_eq!(settings.get("host-gateway-ip"), ["b"]);
        assert_eq!(settings.get("dns"), ["c", "d"]);
        assert!(settings.get("dns-search").is_empty());
    }
}
