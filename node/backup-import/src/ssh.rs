//! How root logs in to an SFTP server. Other managers have neither its configuration of ssh nor its files.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use backup::SftpLocation;
use tokio::{fs, process::Command};

use crate::{obstacle::Obstacle, programs};

const DEFAULT_PORT: u16 = 22;

/// The options that ssh would use for one server.
pub(crate) struct SshLogin {
    /// With the real name of the host, the user, and a port other than the default one.
    pub(crate) location: SftpLocation,
    /// What `ssh -G` prints.
    options: String,
    home: String,
}

impl SshLogin {
    /// Asks ssh, with the arguments that restic gives it. That makes no connection.
    pub(crate) async fn resolve(named: &SftpLocation, home: &str) -> Result<Self, Obstacle> {
        Self::resolve_with(Command::new("ssh"), named, home).await
    }

    async fn resolve_with(
        mut ssh: Command,
        named: &SftpLocation,
        home: &str,
    ) -> Result<Self, Obstacle> {
        ssh.arg("-G");
        if let Some(port) = named.port {
            ssh.args(["-p", &port.to_string()]);
        }
        if let Some(user) = &named.user {
            ssh.args(["-l", user]);
        }

        let printed = programs::run(ssh.args(["--", &named.host])).await?;
        if !printed.has_succeeded {
            return Err(Obstacle::needs_init("root's configuration of ssh has an error"));
        }

        let mut login =
            Self { location: named.clone(), options: printed.text, home: home.to_owned() };
        let port = login.option("port").and_then(|port| port.parse().ok());
        login.location = SftpLocation {
            user: login.option("user").map(str::to_owned),
            host: login.option("hostname").unwrap_or(&named.host).to_owned(),
            port: port.filter(|port| *port != DEFAULT_PORT),
            path: named.path.clone(),
        };
        Ok(login)
    }

    fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        let options = self.options.lines().filter_map(|line| line.split_once(' '));

        options.filter(move |(key, value)| *key == name && *value != "none").map(|(_, value)| value)
    }

    fn option(&self, name: &str) -> Option<&str> {
        self.values(name).next()
    }

    pub(crate) fn check_is_direct(&self) -> Result<(), Obstacle> {
        if self.option("proxyjump").is_some() || self.option("proxycommand").is_some() {
            return Err(Obstacle::needs_init("ssh reaches its server through a proxy"));
        }
        Ok(())
    }

    /// `ssh -G` leaves `~` and the tokens in the names of keys as they are.
    fn expand(&self, file: &str) -> PathBuf {
        let file = file
            .replace("%d", &self.home)
            .replace("%u", "root")
            .replace("%h", &self.location.host)
            .replace("%r", self.location.user.as_deref().unwrap_or_default());

        match file.strip_prefix("~/") {
            Some(in_home) => Path::new(&self.home).join(in_home),
            None => file.into(),
        }
    }

    /// Returns the keys that ssh would try without asking for a passphrase, in its order.
    pub(crate) async fn private_keys(&self) -> Result<Vec<String>, Obstacle> {
        let mut keys = Vec::new();

        for file in self.values("identityfile").map(|file| self.expand(file)) {
            let Ok(key) = fs::read_to_string(&file).await else { continue };
            let mut keygen = Command::new("ssh-keygen");

            if programs::run(keygen.args(["-y", "-P", "", "-f"]).arg(&file)).await?.has_succeeded {
                keys.push(key);
            }
        }

        if keys.is_empty() {
            return Err(Obstacle::needs_init("root has no SSH key without a passphrase"));
        }
        Ok(keys)
    }

    /// Returns the keys of only this host as a file `known_hosts`, under its real name.
    pub(crate) async fn known_hosts(&self) -> Result<String, Obstacle> {
        let SftpLocation { host, port, .. } = &self.location;
        let address = port.map_or_else(|| host.clone(), |port| format!("[{host}]:{port}"));

        let mut keys = self.host_keys(self.option("hostkeyalias").unwrap_or(&address)).await?;
        if keys.is_empty() {
            // ssh also accepts the entry without a port.
            keys = self.host_keys(host).await?;
        }

        if keys.is_empty() {
            return Err(Obstacle::needs_init("root has not stored the host key of its server"));
        }
        Ok(keys.iter().map(|key| format!("{address} {key}\n")).collect())
    }

    /// Returns each key that is stored under a name, with its type.
    async fn host_keys(&self, name: &str) -> Result<BTreeSet<String>, Obstacle> {
        let lists = self.values("userknownhostsfile").chain(self.values("globalknownhostsfile"));
        let files =
            Vec::from_iter(lists.flat_map(str::split_whitespace).map(|file| self.expand(file)));

        let mut known = BTreeSet::new();
        let mut revoked = BTreeSet::new();
        for file in files {
            let mut keygen = Command::new("ssh-keygen");
            let found = programs::run(keygen.args(["-F", name, "-f"]).arg(file)).await?;

            for line in found.text.lines() {
                match Vec::from_iter(line.split_whitespace())[..] {
                    ["@revoked", _, kind, key, ..] => _ = revoked.insert(format!("{kind} {key}")),
                    [hosts, kind, key, ..] if !hosts.starts_with(['#', '@']) => {
                        known.insert(format!("{kind} {key}"));
                    }
                    _ => {}
                }
            }
        }
        Ok(&known - &revoked)
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    /// Runs a script in a new home folder, and resolves `sftp:box:swarm` with these options.
    async fn login(script: &str, options: &str) -> (SshLogin, TempDir) {
        let home = tempfile::tempdir().unwrap();
        let top = home.path().to_str().unwrap();
        let config =
            format!("{options}\nUserKnownHostsFile {top}/known\nGlobalKnownHostsFile none\n");
        std::fs::write(home.path().join("config"), config).unwrap();

        let script =
            format!("key() {{ ssh-keygen -q -t ed25519 -C '' -f $1 -N \"$2\"; }}; {script}");
        let prepared =
            Command::new("sh").args(["-ec", &script]).current_dir(top).output().await.unwrap();
        assert!(prepared.status.success(), "{prepared:?}");

        let mut ssh = Command::new("ssh");
        ssh.args(["-F", &format!("{top}/config")]);
        let named =
            SftpLocation { user: None, host: "box".into(), port: None, path: "swarm".into() };
        (SshLogin::resolve_with(ssh, &named, top).await.unwrap(), home)
    }

    fn read(home: &TempDir, name: &str) -> String {
        std::fs::read_to_string(home.path().join(name)).unwrap()
    }

    #[tokio::test]
    async fn alias_is_resolved_with_its_key_and_only_its_host_key() {
        let script = "key locked secret; key backup-u1; key host; key other
            echo \"[backup.example.com]:23 $(cat host.pub)\" >known
            echo \"other.example.com $(cat other.pub)\" >>known
            ssh-keygen -H -f known";
        let options = "Host box\nHostName backup.example.com\nPort 23\nUser u1\n\
                       IdentityFile ~/absent\nIdentityFile ~/locked\nIdentityFile %d/backup-%r";
        let (login, home) = login(script, options).await;

        assert_eq!(login.location.to_string(), "sftp://u1@backup.example.com:23/swarm");
        assert_eq!(login.private_keys().await.unwrap(), [read(&home, "backup-u1")]);

        let expected = format!("[backup.example.com]:23 {}\n", read(&home, "host.pub").trim());
        assert_eq!(login.known_hosts().await.unwrap(), expected);
    }

    #[tokio::test]
    async fn login_that_only_root_can_make_is_an_obstacle() {
        let script = "key locked secret; key host
            echo \"box $(cat host.pub)\" >known
            echo \"@revoked * $(cat host.pub)\" >>known";
        let (login, _home) = login(script, "IdentityFile ~/locked\nProxyJump gate").await;

        assert!(login.check_is_direct().is_err());
        assert!(login.private_keys().await.unwrap_err().0.contains("without a passphrase"));
        assert!(login.known_hosts().await.unwrap_err().0.contains("host key"));
    }
}
