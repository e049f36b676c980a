//! Options that restrict a container.

use std::io;

use protocol::wire::{
    Privileges,
    privileges::{
        AppArmorOpts, SeLinuxContext, SeccompOpts, app_armor_opts::AppArmorMode,
        seccomp_opts::SeccompMode,
    },
};

use super::Invalid;

/// Adds an option that restricts a container, or lifts a restriction.
/// `read` returns the content of a seccomp profile.
pub fn add_security_option(
    privileges: &mut Privileges,
    text: &str,
    read: impl FnOnce(&str) -> io::Result<Vec<u8>>,
) -> Result<(), Invalid> {
    let invalid = || Invalid::new(format!("invalid security option: {text}"));
    let seccomp = |mode: SeccompMode, profile: Vec<u8>| {
        Some(SeccompOpts { mode: mode.into(), profile: profile.into() })
    };
    match text.split_once(['=', ':']).unwrap_or((text, "")) {
        ("no-new-privileges", "" | "true") => privileges.no_new_privileges = true,
        ("no-new-privileges", "false") => privileges.no_new_privileges = false,
        ("apparmor", "unconfined") => {
            privileges.apparmor = Some(AppArmorOpts { mode: AppArmorMode::Disabled.into() });
        }
        ("seccomp", "unconfined") => {
            privileges.seccomp = seccomp(SeccompMode::Unconfined, Vec::new());
        }
        ("seccomp", path) => {
            let profile = read(path).map_err(|error| error.to_string()).and_then(checked_profile);
            let profile =
                profile.map_err(|why| Invalid::new(format!("seccomp profile {path}: {why}")))?;
            privileges.seccomp = seccomp(SeccompMode::Custom, profile);
        }
        ("label", label) => {
            let context = privileges.selinux_context.get_or_insert_default();
            set_label(context, label).ok_or_else(invalid)?;
        }
        _ => return Err(invalid()),
    }
    Ok(())
}

/// Refuses a seccomp profile with which no engine would start a container.
fn checked_profile(profile: Vec<u8>) -> Result<Vec<u8>, String> {
    let why = match serde_json::from_slice::<serde_json::Value>(&profile) {
        Ok(json) if json.is_object() => return Ok(profile),
        Ok(_) => "it is not a JSON object".to_owned(),
        Err(_) if profile.trim_ascii().is_empty() => "it is empty".to_owned(),
        Err(error) => format!("it is not JSON ({error})"),
    };
    Err(format!("{why}: name a profile in Docker's format, or use seccomp=unconfined"))
}

fn set_label(context: &mut SeLinuxContext, label: &str) -> Option<()> {
    if label == "disable" {
        context.disable = true;
        return Some(());
    }
    let (part, value) = label.split_once(':')?;
    let field = match part {
        "user" => &mut context.user,
        "role" => &mut context.role,
        "type" => &mut context.r#type,
        "level" => &mut context.level,
        _ => return None,
    };
    value.clone_into(field);
    Some(())
}
