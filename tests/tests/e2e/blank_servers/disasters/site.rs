//! A cluster on blank servers that backs itself up, as its operator sees it from the laptop.

use std::ops::{Deref, DerefMut};

use serde_json::Value;

use super::storage::{Storage, install_restic};
use crate::{blank_servers::machines::Machines, daemon::eventually, released::Version};

/// The keys of a service that does nothing. `IDLE` stands for them in compose files.
const IDLE: &str =
    "image: 'busybox:1', command: /bin/busybox sleep 10000, stop_signal: SIGKILL, restart: always";

pub(super) const UP: &str = "swarmctl up --resolve-image never";

pub(super) struct Site {
    storage: Storage,
    machines: Machines,
}

impl Deref for Site {
    type Target = Machines;

    fn deref(&self) -> &Machines {
        &self.machines
    }
}

impl DerefMut for Site {
    fn deref_mut(&mut self) -> &mut Machines {
        &mut self.machines
    }
}

impl Site {
    /// Boots all servers at once, and forms a cluster of the `members`. Its default context is `prod`.
    pub(super) fn start(members: &[&'static str], spares: &[&'static str]) -> Self {
        let machines = Machines::without_servers(Version::UnderTest);
        let mut site = Self { storage: Storage::start(&machines), machines };
        let servers = [members, spares].concat();
        site.boot(&servers);
        install_restic(&site, &servers);

        site.run(&format!("swarmctl node add --use --name prod {}", logins(members)));
        site.run("swarmctl cluster update --heartbeatperiod 2s");
        site
    }

    /// Runs a command on the laptop, and shows it with its output if the test fails.
    #[track_caller]
    pub(super) fn operate(&self, script: &str) -> String {
        let printed = self.run(script);

        eprintln!("$ {script}\n{printed}");
        printed
    }

    /// Makes the first backup, and writes `recovery.json`.
    pub(super) fn init_backups(&self) {
        self.operate(&self.storage.init_command(self));
    }

    /// Deploys the project `shop` from the laptop, which sends its folders.
    pub(super) fn deploy(&self, file: &str) {
        self.write_project(&file.replace("IDLE", IDLE));
        self.operate(UP);
    }

    /// Deploys a project from a folder in `/srv` of a manager, whose services then mount it directly. `setup` runs there first.
    pub(super) fn deploy_on(&self, server: &str, project: &str, setup: &str, file: &str) {
        let file = file.replace("IDLE", IDLE);

        self.operate(&format!(
            "ssh root@{server} 'mkdir /srv/{project}; cd /srv/{project}; {setup}; cat >compose.yaml; \
             {UP}' <<'END'\n{file}\nEND"
        ));
    }

    /// Runs a script in the first task of a service, as soon as there is one.
    #[track_caller]
    pub(super) fn in_task(&self, service: &str, script: &str) -> String {
        let line = format!("swarmctl task exec {service}.1 -- /bin/busybox sh -c '{script}'");

        eventually(&line, || self.result_of(&line))
    }

    /// Returns the standard output of a command, or if it fails also its errors.
    pub(super) fn result_of(&self, line: &str) -> Result<String, String> {
        self.try_run(&format!("{line} 2>../errors || {{ cat ../errors; exit 1; }}"))
    }

    pub(super) fn json(&self, line: &str) -> Result<Value, String> {
        let printed = self.result_of(&format!("swarmctl {line} --format json"))?;

        serde_json::from_str(&printed).map_err(|_| printed)
    }

    /// Returns a line for each node, such as `a manager ready disk=ssd`, sorted.
    pub(super) fn nodes(&self) -> Result<Vec<String>, String> {
        let describe = |node: &Value| {
            let role = if node["manager_status"].is_object() { "manager" } else { "worker" };
            let state = node["status"]["state"].as_str().unwrap_or_default().to_lowercase();
            let mut line = format!("{} {role} {state}", text_of(&node["description"]["hostname"]));

            for (key, value) in
                node["spec"]["annotations"]["labels"].as_object().into_iter().flatten()
            {
                line += &format!(" {key}={}", text_of(value));
            }
            line
        };

        let listed = self.json("node ls")?;
        let mut lines = Vec::from_iter(listed.as_array().into_iter().flatten().map(describe));
        lines.sort();
        Ok(lines)
    }

    #[track_caller]
    pub(super) fn await_nodes(&self, expected: &[&str]) {
        eventually(&expected.join(", "), || {
            let nodes = self.nodes()?;
            if nodes == expected { Ok(()) } else { Err(nodes.join(", ")) }
        });
    }

    #[track_caller]
    pub(super) fn await_down(&self, name: &str) {
        let is_down =
            |line: &String| line.starts_with(&format!("{name} ")) && line.contains(" down");

        eventually("a node that is down", || {
            let nodes = self.nodes()?;
            if nodes.iter().any(is_down) { Ok(()) } else { Err(nodes.join(", ")) }
        });
    }

    /// Returns the host name of the leader.
    pub(super) fn leader(&self) -> String {
        eventually("a leader", || {
            let listed = self.json("node ls")?;
            let mut nodes = listed.as_array().into_iter().flatten();

            let leader = nodes.find(|node| node["manager_status"]["leader"] == true);
            leader.map(|node| text_of(&node["description"]["hostname"])).ok_or(listed.to_string())
        })
    }
}

fn logins(servers: &[&str]) -> String {
    Vec::from_iter(servers.iter().map(|name| format!("root@{name}"))).join(" ")
}

fn text_of(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
