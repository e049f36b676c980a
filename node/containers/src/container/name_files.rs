//! Writes the `resolv.conf` and the `hosts` of a container in an overlay network. With the engine's
//! own files, the engine would answer for some names of the cluster. On the gateway bridge, a container would also
//! resolve the names of all others there, and its own host name to its address there.
//!
//! A "name file" is either of these two files.

use std::{
    fs,
    net::Ipv4Addr,
    os::unix::fs::{PermissionsExt, chown},
    path::{Path, PathBuf},
};

use actors_agent::agent::traits::ExecutorError;
use bollard::models::{ContainerCreateBody, Mount, MountType};
use network::{ContainerSetup, resolv_conf};
use protocol::{compose_project::first_container_alias, wire::container_spec::DnsConfig};

use super::TaskContainer;
use crate::{
    engine::answers, engine::settings::EngineSettings, networks::gateway, plan::ContainerPlan, read,
};

/// The paths on the host and in containers.
const RESOLV_CONF: &str = "/etc/resolv.conf";
const HOSTS: &str = "/etc/hosts";

/// The lines with which the engine begins every `hosts`.
const USUAL_HOSTS: &str = "\
    127.0.0.1\tlocalhost\n\
    ::1\tlocalhost ip6-localhost ip6-loopback\n\
    fe00::0\tip6-localnet\n\
    ff00::0\tip6-mcastprefix\n\
    ff02::1\tip6-allnodes\n\
    ff02::2\tip6-allrouters\n";

/// Every user in the container can read both files, and its root can change them.
const FILE_MODE: u32 = 0o644;

impl TaskContainer {
    /// Creates `resolv.conf` and `hosts` for a container in an overlay network, and returns their
    /// mounts. A file that the spec mounts itself is left out.
    pub(super) async fn name_file_mounts(
        &self,
        plan: &ContainerPlan,
    ) -> Result<Vec<Mount>, ExecutorError> {
        let Some((server, dns_config)) = plan.resolver.clone() else { return Ok(Vec::new()) };
        let Some(host) = &plan.body.host_config else { return Ok(Vec::new()) };

        let resolv_conf = self.resolv_conf_text(server, dns_config).await;
        let records = &self.node.records;
        let bind = |source: PathBuf, target: &str| Mount {
            typ: Some(MountType::BIND),
            source: Some(source.to_string_lossy().into_owned()),
            target: Some(target.to_owned()),
            read_only: host.readonly_rootfs,
            ..Mount::default()
        };

        let mut mounts = Vec::new();
        if !is_mounted(plan, RESOLV_CONF) {
            let file = self.write_name_file(records.path(&self.creator()), &resolv_conf).await?;
            mounts.push(bind(file, RESOLV_CONF));
        }
        if !is_mounted(plan, HOSTS) {
            // `write_hosts` completes this file when the container has its ID.
            let file =
                self.write_name_file(records.hosts_path(&self.creator()), USUAL_HOSTS).await?;
            mounts.push(bind(file, HOSTS));
        }
        Ok(mounts)
    }

    /// Returns a `resolv.conf` that names our resolver. As in the engine's own file, what the spec
    /// leaves open comes from the settings of the engine, and then from the machine.
    async fn resolv_conf_text(&self, server: Ipv4Addr, mut config: DnsConfig) -> String {
        let settings = EngineSettings::read(&self.node.config.engine).await;
        if config.search.is_empty() {
            config.search = settings.get("dns-search");
        }
        if config.options.is_empty() {
            config.options = settings.get("dns-opt");
        }

        let of_machine = fs::read_to_string(RESOLV_CONF).unwrap_or_default();
        resolv_conf(server, &config, &of_machine)
    }

    /// Completes the `hosts` of a container in an overlay network with the extra hosts of the spec, and with
    /// the container's own names. The container must exist, because its default host name is its short ID.
    pub(super) async fn write_hosts(
        &self,
        container_id: &str,
        body: &ContainerCreateBody,
    ) -> Result<(), ExecutorError> {
        let setup = ContainerSetup::of(&self.task);
        if setup.overlays.is_empty() {
            return Ok(());
        }

        let mut text = USUAL_HOSTS.to_owned();
        let extra = body.host_config.iter().flat_map(|host| host.extra_hosts.iter().flatten());
        for (name, address) in extra.filter_map(|line| line.split_once(':')) {
            let address =
                if address == "host-gateway" { &self.host_gateway().await? } else { address };
            text += &format!("{address}\t{name}\n");
        }

        let short_id = format!("{container_id:.12}");
        let names = self.own_names(body.hostname.as_deref().unwrap_or(&short_id));
        for overlay in &setup.overlays {
            text += &format!("{}\t{names}\n", overlay.address);
        }

        self.write_name_file(self.node.records.hosts_path(&self.creator()), &text).await?;
        Ok(())
    }

    /// Returns the names that resolve to the container itself, as a line of `hosts` lists them.
    fn own_names(&self, hostname: &str) -> String {
        let mut names = vec![hostname];
        if let Some((short_name, _domain)) = hostname.split_once('.') {
            names.push(short_name);
        }
        // The spec can ask that the names of the service resolve to the container itself.
        if self.task.instructions().has_own_names() {
            for network in &self.task.networks {
                // The name of the first replica must lead there from the other replicas too.
                let is_later_replica = self.task.is_of_project() && self.task.slot > 1;
                let service = self.task.service_annotations.as_ref().filter(|_| is_later_replica);
                let of_first = service
                    .and_then(|service| first_container_alias(&service.name, &network.aliases));
                names.extend(
                    network
                        .aliases
                        .iter()
                        .map(String::as_str)
                        .filter(|alias| Some(*alias) != of_first),
                );
            }
        }
        names.join(" ")
    }

    /// Returns the address that `host-gateway` stands for in an extra host: the engine's setting
    /// `host-gateway-ip`, or else the machine's address on the default bridge. Without either, the
    /// result is empty, which does no harm because the engine then refuses to start the container.
    async fn host_gateway(&self) -> Result<String, ExecutorError> {
        let settings = EngineSettings::read(&self.node.config.engine).await;
        if let Some(address) = settings.get("host-gateway-ip").first() {
            return Ok(address.clone());
        }

        let bridge =
            read(&self.node.engine, |docker| answers::get(docker, "/networks/bridge")).await?;
        Ok(gateway::machine_address_on(&bridge).unwrap_or_default())
    }

    /// Writes a file that belongs to the root of the container, also under `userns-remap`. Returns
    /// its absolute path, which a bind mount needs.
    async fn write_name_file(&self, path: PathBuf, text: &str) -> Result<PathBuf, ExecutorError> {
        let root = self.confinement().await?.remapped_root();
        let failed =
            |error| ExecutorError::Temporary(format!("cannot write {}: {error}", path.display()));

        fs::write(&path, text).map_err(failed)?;
        fs::set_permissions(&path, PermissionsExt::from_mode(FILE_MODE)).map_err(failed)?;
        if let Some(root) = root {
            chown(&path, Some(root.uid), Some(root.gid)).map_err(failed)?;
        }
        path.canonicalize().map_err(failed)
    }
}

/// Whether a mount, a secret or a config of the spec has this path in the container.
fn is_mounted(plan: &ContainerPlan, path: &str) -> bool {
    let mounts = plan.body.host_config.iter().flat_map(|host| host.mounts.iter().flatten());
    let of_mounts = mounts.filter_map(|mount| mount.target.as_deref());
    let of_payloads = plan.payloads.iter().map(|file| file.target.as_str());

    of_mounts.chain(of_payloads).any(|target| Path::new(target) == Path::new(path))
}
