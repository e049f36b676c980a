//! How an engine separates containers from the machine, and what that means for the files that this
//! daemon gives them: their owners under `userns-remap`, and their labels under SELinux.

use std::{fs, ops::Range};

use actors_agent::agent::traits::ExecutorError;
use bollard::models::{ContainerCreateBody, Mount, MountType};
use nix::unistd::geteuid;
use node_task_inputs::payloads::PayloadFile;
use protocol::wire::ContainerSpec;
use serde_json::Value;

use crate::{
    engine::answers::{text, texts},
    engine::{Engine, EngineError},
};

/// The permission for all users to read a file.
const READ_BY_ALL: u32 = 0o004;

const ROOT_ID: u32 = 0;

/// The security options of an engine.
#[derive(Clone, Debug, Default)]
pub(crate) struct Confinement {
    has_selinux: bool,
    /// Whether the engine itself runs without root rights.
    pub(crate) is_rootless: bool,
    /// The users and the groups of the machine that containers have under `userns-remap`.
    remapping: Option<(IdRanges, IdRanges)>,
}

/// The IDs on the machine for the IDs from 0 on in a container.
#[derive(Clone, Debug)]
struct IdRanges(Vec<Range<u32>>);

/// The owner of a file, as the machine sees it.
#[derive(Clone, Copy)]
pub(crate) struct HostOwner {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

impl Confinement {
    pub(crate) async fn ask(engine: &Engine) -> Result<Self, EngineError> {
        let info = engine.startup_info().await?;
        Ok(Self::new(&info, |path| fs::read_to_string(path).unwrap_or_default()))
    }

    fn new(info: &Value, read_file: impl Fn(&str) -> String) -> Self {
        let has = |name: &str| {
            texts(&info["SecurityOptions"]).any(|option| option.split(',').any(|part| part == name))
        };
        // The API has no field for the mapping. The engine names its folder after the IDs of root.
        let remapping = || {
            let (uid, gid) = text(&info["DockerRootDir"]).rsplit('/').next()?.split_once('.')?;
            let users = IdRanges::find(uid.parse().ok()?, &read_file("/etc/subuid"));
            Some((users, IdRanges::find(gid.parse().ok()?, &read_file("/etc/subgid"))))
        };
        Self {
            has_selinux: has("name=selinux"),
            is_rootless: has("name=rootless"),
            remapping: has("name=userns").then(remapping).flatten(),
        }
    }

    /// Returns the files with the owners on the machine that the container sees as their own.
    pub(crate) fn with_host_owners(
        &self,
        files: &[PayloadFile],
    ) -> Result<Vec<PayloadFile>, ExecutorError> {
        let mut files = files.to_vec();
        let Some((users, groups)) = &self.remapping else { return Ok(files) };
        // Only root can give a file away, and some are readable without that.
        for file in
            files.iter_mut().filter(|file| geteuid().is_root() || file.mode & READ_BY_ALL == 0)
        {
            let owner = users.on_host(file.uid).zip(groups.on_host(file.gid));
            (file.uid, file.gid) = owner.ok_or_else(|| {
                ExecutorError::Failed(format!(
                    "the owner {}:{} of {} does not exist under the engine's userns-remap: choose \
                     smaller IDs, or extend /etc/subuid and /etc/subgid",
                    file.uid, file.gid, file.target
                ))
            })?;
        }
        Ok(files)
    }

    /// Returns who the root of a container is on the machine; `None` without `userns-remap`.
    pub(crate) fn remapped_root(&self) -> Option<HostOwner> {
        let (users, groups) = self.remapping.as_ref()?;
        Some(HostOwner { uid: users.on_host(ROOT_ID)?, gid: groups.on_host(ROOT_ID)? })
    }

    /// Returns who a user of a container is on the machine. An ID that containers cannot have becomes that of their
    /// root.
    pub(crate) fn host_owner(&self, uid: u64, gid: u64) -> HostOwner {
        let valid =
            |id: u64| u32::try_from(id).ok().filter(|id| *id != u32::MAX).unwrap_or(ROOT_ID);
        let Some((users, groups)) = &self.remapping else {
            return HostOwner { uid: valid(uid), gid: valid(gid) };
        };

        let on_host = |ranges: &IdRanges, id| {
            ranges.on_host(valid(id)).or(ranges.on_host(ROOT_ID)).unwrap_or(ROOT_ID)
        };
        HostOwner { uid: on_host(users, uid), gid: on_host(groups, gid) }
    }

    /// Has the engine label the sources of the bind mounts with the option `z` or `Z`. Without SELinux, these options
    /// have no effect.
    pub(crate) fn label_bind_mounts(
        &self,
        container: &ContainerSpec,
        body: &mut ContainerCreateBody,
    ) -> Result<(), ExecutorError> {
        if !self.has_selinux {
            return Ok(());
        }

        let host = body.host_config.get_or_insert_default();
        for mount in host.mounts.take().unwrap_or_default() {
            let is_bind = mount.typ == Some(MountType::BIND);
            match selinux_option(container, mount.target.as_deref().unwrap_or_default()) {
                Some(option) if is_bind => {
                    host.binds.get_or_insert_default().push(labelled_bind(mount, option)?);
                }
                Some(_) | None => host.mounts.get_or_insert_default().push(mount),
            }
        }
        Ok(())
    }

    /// Adds the mounts of files that belong to this container alone.
    pub(crate) fn mount_files(
        &self,
        body: &mut ContainerCreateBody,
        files: Vec<Mount>,
    ) -> Result<(), ExecutorError> {
        let host = body.host_config.get_or_insert_default();
        if !self.has_selinux {
            host.mounts.get_or_insert_default().extend(files);
            return Ok(());
        }

        for file in files {
            host.binds.get_or_insert_default().push(labelled_bind(file, "Z")?);
        }
        Ok(())
    }
}

/// Returns the option `z` or `Z` of the mount at a target.
pub(crate) fn selinux_option<'c>(container: &'c ContainerSpec, target: &str) -> Option<&'c str> {
    container.mount_options(target).find(|option| matches!(*option, "z" | "Z"))
}

/// Writes a bind mount in the only notation that has `z` and `Z`. With these, the engine labels the source for all
/// containers or for this one.
fn labelled_bind(mount: Mount, option: &str) -> Result<String, ExecutorError> {
    let paths = [mount.source, mount.target].map(Option::unwrap_or_default);
    if let Some(path) = paths.iter().find(|path| path.contains(':')) {
        return Err(ExecutorError::Failed(format!(
            "the engine cannot label {path} for SELinux: choose a path without a colon"
        )));
    }

    let mode = if mount.read_only == Some(true) { "ro" } else { "rw" };
    let mut bind = format!("{}:{mode},{option}", paths.join(":"));
    if let Some(propagation) = mount.bind_options.and_then(|options| options.propagation) {
        bind += &format!(",{propagation}");
    }
    Ok(bind)
}

impl IdRanges {
    /// Returns the ranges of the user who has one that begins at `root`, from the text of a file such
    /// as `/etc/subuid`. Without such a user, one range is assumed.
    fn find(root: u32, subordinates: &str) -> Self {
        let entries = subordinates.lines().filter_map(|line| {
            let mut fields = line.trim().split(':');
            let (user, first): (_, u32) = (fields.next()?, fields.next()?.parse().ok()?);
            Some((user, first..first.checked_add(fields.next()?.parse().ok()?)?))
        });
        let user = entries.clone().find(|(_, range)| range.start == root).map(|(user, _)| user);
        let own = entries.filter(|(name, _)| Some(*name) == user);
        let mut ranges = Vec::from_iter(own.map(|(_, range)| range));
        match ranges.first() {
            None => ranges.push(root..u32::MAX),
            // Older engines sort them.
            Some(first) if first.start != root => ranges.sort_by_key(|range| range.start),
            Some(_) => {}
        }
        Self(ranges)
    }

    fn on_host(&self, mut id: u32) -> Option<u32> {
        for range in &self.0 {
            match id.checked_sub(range.end - range.start) {
                Some(rest) => id = rest,
                None => return Some(range.start + id),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use node_task_inputs::payloads::PayloadReference;

    /// Returns the owner on the machine of a secret that only its owner can read.
    fn owner(option: &str, subordinates: &str, uid: u32) -> Result<(u32, u32), ExecutorError> {
        let info = json!({ "SecurityOptions": [option], "DockerRootDir": "/docker/5000.7000" });
        let reference = PayloadReference::Secret { id: "s".into(), name: "key".into() };
        let (path, target) = ("0".into(), "/key".into());
        let file = PayloadFile { reference, path, target, uid, gid: 1, mode: 0o400 };
        let files =
            Confinement::new(&info, |_| subordinates.to_owned()).with_host_owners(&[file])?;
        Ok((files[0].uid, files[0].gid))
    }

    #[test]
    fn owners_are_translated_by_the_ranges_of_the_engine() {
        for (option, subordinates, uid, expected) in [
            ("name=seccomp,profile=builtin", "", 3, (3, 1)),
            ("name=userns", "", 3, (5003, 7001)),
            ("name=userns", "other:100:50\nremap:5000:10\n", 0, (5000, 7001)),
            ("name=userns", "remap:5000:1\nother:100:50\nremap:9000:10", 3, (9002, 7001)),
            ("name=userns", "remap:9000:10\nremap:5000:1", 3, (9002, 7001)),
        ] {
            assert_eq!(owner(option, subordinates, uid), Ok(expected), "{option} {subordinates}");
        }
        let error = owner("name=userns", "remap:5000:10", 10).unwrap_err().to_string();
        assert!(error.starts_with("the owner 10:1 of /key does not exist"), "{error}");
    }

    #[test]
    fn path_with_a_colon_is_refused_under_selinux() {
        let (source, target) = (Some("/a".to_owned()), Some("/b:rw".to_owned()));
        let files = vec![Mount { source, target, ..Mount::default() }];
        let confinement = Confinement { has_selinux: true, ..Confinement::default() };
        let error =
            confinement.mount_files(&mut ContainerCreateBody::default(), files).unwrap_err();
        assert!(error.to_string().starts_with("the engine cannot label /b:rw"), "{error}");
    }

    #[test]
    fn bind_mount_with_z_is_labelled_only_under_selinux() {
        let mut container = ContainerSpec::default();
        container.set_mount_options("/shared", &["z"]);
        let bind = |target: &str| Mount {
            typ: Some(MountType::BIND),
            source: Some("/srv".to_owned()),
            target: Some(target.to_owned()),
            ..Mount::default()
        };

        for (has_selinux, binds, mounts) in
            [(true, vec!["/srv:/shared:rw,z"], 1), (false, vec![], 2)]
        {
            let mut body = ContainerCreateBody::default();
            body.host_config.get_or_insert_default().mounts =
                Some(vec![bind("/shared"), bind("/plain")]);

            let confinement = Confinement { has_selinux, ..Confinement::default() };
            confinement.label_bind_mounts(&container, &mut body).unwrap();

            let host = body.host_config.unwrap();
            assert_eq!(host.binds.unwrap_or_default(), binds);
            assert_eq!(host.mounts.unwrap().len(), mounts);
        }
    }

    proptest! {
        #[test]
        fn no_ranges_panic(text in "(a:(5000|[0-9]{0,10}):[0-9]{0,10}\n){0,4}", id: u32) {
            IdRanges::find(5000, &text).on_host(id);
        }
    }
}
