//! Translates the privileges of a container.

use protocol::wire::{
    Privileges,
    privileges::{app_armor_opts::AppArmorMode, seccomp_opts::SeccompMode},
};

use super::UnsupportedContainer;

/// Returns the security options, as `docker run --security-opt` writes them.
pub(super) fn security_options(
    privileges: Option<&Privileges>,
) -> Result<Vec<String>, UnsupportedContainer> {
    let Some(privileges) = privileges else { return Ok(Vec::new()) };
    // Clients also send an empty one.
    if privileges.credential_spec.as_ref().is_some_and(|spec| spec.source.is_some()) {
        return Err(UnsupportedContainer::CredentialSpec);
    }
    let mut options = Vec::new();
    if let Some(selinux) = &privileges.selinux_context {
        if selinux.disable {
            options.push("label=disable".to_owned());
        }
        let parts = [
            ("user", &selinux.user),
            ("role", &selinux.role),
            ("type", &selinux.r#type),
            ("level", &selinux.level),
        ];
        let given = parts.iter().filter(|(_, value)| !value.is_empty());
        options.extend(given.map(|(part, value)| format!("label={part}:{value}")));
    }
    if let Some(seccomp) = &privileges.seccomp {
        match seccomp.mode() {
            SeccompMode::Default => {}
            SeccompMode::Unconfined => options.push("seccomp=unconfined".to_owned()),
            SeccompMode::Custom => {
                options.push(format!("seccomp={}", String::from_utf8_lossy(&seccomp.profile)));
            }
        }
    }
    let apparmor = privileges.apparmor.as_ref();
    if apparmor.is_some_and(|apparmor| apparmor.mode() == AppArmorMode::Disabled) {
        options.push("apparmor=unconfined".to_owned());
    }
    if privileges.no_new_privileges {
        options.push("no-new-privileges=true".to_owned());
    }
    Ok(options)
}
