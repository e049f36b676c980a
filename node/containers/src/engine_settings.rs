//! The settings of an engine that its API does not tell: those in its `daemon.json` and on its command line.

use std::{fs, path::Path};

use serde_json::Value;
use tokio::net::UnixStream;

use super::{EngineAddress, answers::texts};

/// The usual folder of `daemon.json` and `certs.d`.
pub const SETTINGS_FOLDER: &str = "/etc/docker";

/// What cannot be read counts as not set.
#[derive(Debug, Default)]
pub(super) struct EngineSettings {
    file: Value,
    words: Vec<String>,
}

impl EngineSettings {
    pub(super) async fn read(address: &EngineAddress) -> Self {
        let peer = async {
            let EngineAddress::Unix(path) = address else { return None };
            UnixStream::connect(path).await.ok()?.peer_cred().ok()?.pid()
        };
        // systemd may have created the socket.
        let pid = peer.await.filter(|pid| *pid > 1);
        let pid = pid.or_else(|| fs::read_to_string("/run/docker.pid").ok()?.trim().parse().ok());
        Self::of_command(
            &pid.and_then(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).ok())
                .unwrap_or_default(),
        )
    }

    fn of_command(line: &str) -> Self {
        let words =
            line.split('\0').flat_map(|word| word.splitn(2, '=')).map(str::to_owned).collect();
        let flags = Self { words, file: Value::Null };
        let path = flags
            .get("config-file")
            .pop()
            .map_or(Path::new(SETTINGS_FOLDER).join("daemon.json"), Into::into);
        let text = fs::read_to_string(path).unwrap_or_default();
        Self {
            file: serde_json::from_str(text.trim_start_matches('\u{feff}')).unwrap_or_default(),
            ..flags
        }
    }

    /// The values of a flag. Its key in the file can be the plural.
    pub(super) fn get(&self, flag: &str) -> Vec<String> {
        let pairs = self.words.windows(2).filter(|pair| pair[0].strip_prefix("--") == Some(flag));
        let keys = [&self.file[flag], &self.file[format!("{flag}s")]];
        let of_file = keys.into_iter().flat_map(|value| texts(value).chain(value.as_str()));
        pairs.flat_map(|pair| pair[1].split(',')).chain(of_file).map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_come_from_flags_and_from_the_file_that_they_name() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "\u{feff}{\"dns-opts\": [\"a\"],\r\n\"host-gateway-ip\": \"b\"}").unwrap();
        let settings = EngineSettings::of_command(&format!(
            "dockerd\0--dns=c\0--dns\0d\0--config-file\0{}\0",
            file.path().display()
        ));
        let found = ["dns-opt", "host-gateway-ip", "dns", "dns-search"]
            .map(|flag| settings.get(flag).concat());
        assert_eq!(found, ["a", "b", "cd", ""]);
    }
}
