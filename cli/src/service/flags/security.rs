//! The flags for what tasks may do.

use protocol::wire::{
    ConfigReference, ContainerSpec, Privileges, ServiceSpec,
    config_reference::Target,
    container_spec::Isolation,
    privileges::{CredentialSpec, credential_spec::Source},
};
use swarm_client::Error;

use super::{
    edit::{add, content},
    flag::{Flag, Setter},
    parts::{change_part, container},
};
use crate::value::{self, List};

pub(super) const FLAGS: &[Flag] = &[
    Flag::new(
        "add-capability",
        "Linux capabilities to add",
        Setter::Items(str::parse::<List>, |spec, names| {
            let container = container(spec)?;
            move_all(names, &mut container.capability_drop, &mut container.capability_add);
            Ok(())
        }),
    )
    .aliases(&["cap-add"]),
    Flag::new(
        "rm-capability",
        "Linux capabilities to drop",
        Setter::Items(str::parse::<List>, |spec, names| {
            let container = container(spec)?;
            move_all(names, &mut container.capability_add, &mut container.capability_drop);
            Ok(())
        }),
    )
    .aliases(&["cap-drop"]),
    Flag::new(
        "sysctl",
        "Kernel parameters of the tasks (key=value)",
        Setter::List(value::pairs, |spec, edit| {
            edit.apply_to_map(&mut container(spec)?.sysctls, value::sysctls)
        }),
    )
    .refusing_drops(),
    Flag::new(
        "read-only",
        "Mount the root file system read-only",
        Setter::Switch(|spec, is_on| {
            container(spec)?.read_only = is_on;
            Ok(())
        }),
    ),
    Flag::new(
        "security-opt",
        "Security options (no-new-privileges, apparmor=unconfined, seccomp=FILE, label=type:X)",
        Setter::Files(value::security_options, |spec, options, files| {
            change_part(&mut container(spec)?.privileges, |privileges| {
                let credential_spec = privileges.credential_spec.take();
                *privileges = Privileges { credential_spec, ..Privileges::default() };
                for option in options {
                    value::add_security_option(privileges, option, files)?;
                }
                Ok(())
            })
        }),
    )
    .replaces(option_keys, None),
    Flag::new(
        "credential-spec",
        "Credential spec of Windows containers (file://NAME, registry://NAME, config://NAME)",
        Setter::Text(|spec, text| {
            match value::credential_spec(text)? {
                // `References` sets it, because a manager must resolve the name.
                Source::Config(_) => {}
                source @ (Source::File(_) | Source::Registry(_)) => {
                    set_credentials(container(spec)?, source, None);
                }
            }
            Ok(())
        }),
    ),
    Flag::new(
        "isolation",
        "Isolation of Windows containers: default, process or hyperv",
        Setter::Text(|spec, text| {
            let isolation = match text {
                "default" => Isolation::Default,
                "process" => Isolation::Process,
                "hyperv" => Isolation::Hyperv,
                _ => {
                    let text = "--isolation value must be default, process or hyperv";
                    return Err(Error::usage(text));
                }
            };
            container(spec)?.isolation = isolation.into();
            Ok(())
        }),
    ),
];

/// Sets where the account of Windows containers is described, with the reference to the config if
/// that is the place.
pub(super) fn set_credentials(
    container: &mut ContainerSpec,
    source: Source,
    config: Option<ConfigReference>,
) {
    // No other references have this target.
    let is_old = |one: &ConfigReference| matches!(one.target, Some(Target::Runtime(_)));
    container.configs.retain(|one| !is_old(one) || Some(one) == config.as_ref());
    add(&mut container.configs, config.into_iter().collect(), content);
    let credential_spec = Some(CredentialSpec { source: Some(source) });
    container.privileges.get_or_insert_default().credential_spec = credential_spec;
}

/// The security options that a spec has.
fn option_keys(spec: &ServiceSpec) -> Vec<String> {
    let container = spec.task.as_ref().and_then(|task| task.container());
    let privileges = container.and_then(|one| one.privileges.clone()).unwrap_or_default();
    let label = privileges.selinux_context.unwrap_or_default();
    let options = [
        ("no-new-privileges", privileges.no_new_privileges),
        ("apparmor", privileges.apparmor.is_some()),
        ("seccomp", privileges.seccomp.is_some()),
        ("label=disable", label.disable),
        ("label=user", !label.user.is_empty()),
        ("label=role", !label.role.is_empty()),
        ("label=type", !label.r#type.is_empty()),
        ("label=level", !label.level.is_empty()),
    ];
    options.into_iter().filter(|(_, is_set)| *is_set).map(|(key, _)| key.to_owned()).collect()
}

/// Moves names to another list: an added capability is no longer dropped, and the other way round.
fn move_all(names: &[String], from: &mut Vec<String>, to: &mut Vec<String>) {
    // Engines ignore the case and the prefix.
    let key = |name: &str| name.to_uppercase().trim_start_matches("CAP_").to_owned();
    for name in names {
        from.retain(|other| key(other) != key(name));
        if !to.iter().any(|other| key(other) == key(name)) {
            to.push(name.clone());
        }
    }
}
