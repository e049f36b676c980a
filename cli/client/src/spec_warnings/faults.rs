//! Finds the mistakes for which every node rejects the tasks of a service.

use std::{collections::BTreeSet, path::Path};

use protocol::{
    image::is_host,
    local_volume::is_name,
    wire::{ContainerSpec, FileTarget, Mount, mount::Type},
};

use super::file_targets::files;

/// The names of signals without `SIG`. Real-time signals begin with `RTMIN` or `RTMAX`.
const SIGNALS: &str = "ABRT ALRM BUS CHLD CLD CONT FPE HUP ILL INT IO IOT KILL PIPE POLL PROF PWR \
    QUIT SEGV STKFLT STOP SYS TERM TRAP TSTP TTIN TTOU URG USR1 USR2 VTALRM WINCH XCPU XFSZ";

pub(super) fn warnings(container: &ContainerSpec) -> Vec<String> {
    let mut faults = Vec::new();
    if !is_signal(&container.stop_signal) {
        faults.push(format!("the stop signal {} is unknown", container.stop_signal));
    }

    faults.extend(faults_of_files(container));
    faults.extend(container.mounts.iter().filter_map(|mount| fault_of_target(mount, container)));
    if is_host(&container.image) {
        faults.extend(faults_of_process(container));
    }

    faults.iter().map(|fault| format!("no task will run, {fault}")).collect()
}

fn faults_of_files(container: &ContainerSpec) -> Vec<String> {
    let is_valid_owner = |id: &str| id.is_empty() || id.parse::<u32>().is_ok();
    let mut faults = Vec::new();
    let mut absolute_targets = BTreeSet::new();

    for FileTarget { name, uid, gid, .. } in files(container) {
        if !is_valid_owner(uid) || !is_valid_owner(gid) {
            faults.push(format!("the uid and gid of the file {name} must be numbers"));
        }
        if name.starts_with('/') && !absolute_targets.insert(Path::new(name)) {
            faults.push(format!("two secrets or configs have the target {name}"));
        }
    }
    faults
}

fn fault_of_target(mount: &Mount, container: &ContainerSpec) -> Option<String> {
    let target = &mount.target;
    let is_below_root = target.starts_with('/') && Path::new(target).parent().is_some();
    // Nodes with Windows take `C:\data` and `\\.\pipe\name`.
    let is_windows = !is_host(&container.image) && target.contains([':', '\\']);

    if is_below_root || is_windows || is_template(target) {
        return None;
    }
    Some(format!("the mount target {target:?} must be an absolute path below /"))
}

fn faults_of_process(container: &ContainerSpec) -> Vec<String> {
    let mut faults = Vec::new();
    if container.command.iter().chain(&container.args).next().is_none_or(String::is_empty) {
        faults.push("the image host needs a command".to_owned());
    }

    let files = files(container).map(|file| &file.name);
    for target in files.chain(container.mounts.iter().map(|mount| &mount.target)) {
        if target.split('/').any(|part| part == "..") {
            faults.push(format!("the target {target} of a plain process must not contain \"..\""));
        }
    }

    for mount in container.mounts.iter().filter(|mount| mount.is_named_volume()) {
        faults.extend(fault_of_volume(mount, container));
    }
    faults
}

fn fault_of_volume(mount: &Mount, container: &ContainerSpec) -> Option<String> {
    let Mount { source, target, .. } = mount;
    let options = mount.volume_options.clone().unwrap_or_default();
    let driver = options.driver_config.unwrap_or_default();

    if !["", "local"].contains(&&*driver.name) || !driver.options.is_empty() {
        Some("plain processes cannot have volume drivers and their options".to_owned())
    } else if !options.subpath.is_empty() {
        Some("plain processes cannot have volume-subpath".to_owned())
    } else if mount.r#type() == Type::Volume && !is_name(source) && !is_template(source) {
        Some(format!("the volume name {source:?} may only have letters, digits, _, . and -"))
    } else {
        let is_hidden = |file: &&FileTarget| Path::new(&file.name).starts_with(target);
        let hidden = files(container).find(is_hidden).filter(|_| target.starts_with('/'))?;
        Some(format!("the volume at {target} would hide the file {}", hidden.name))
    }
}

fn is_signal(text: &str) -> bool {
    let name = text.to_ascii_uppercase();
    let name = name.strip_prefix("SIG").unwrap_or(&name);

    text.is_empty()
        || text.parse().is_ok_and(|number: u8| (1..=64).contains(&number))
        || ["RTMIN", "RTMAX"].iter().any(|start| name.starts_with(start))
        || SIGNALS.split(' ').any(|known| known == name)
}

fn is_template(text: &str) -> bool {
    text.contains("{{")
}
