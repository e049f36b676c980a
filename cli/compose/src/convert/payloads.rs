//! Secrets and configs: their definitions, and the references of services.

use std::{collections::BTreeSet, path::Path};

use protocol::wire::{
    ConfigReference, ContainerSpec, Driver, FileTarget, RuntimeTarget, SecretReference, SecretSpec,
    config_reference,
    privileges::{CredentialSpec, credential_spec::Source},
    secret_reference,
};

use super::{Declared, PayloadSet, scope::StackScope, unset_variables::unset};
use crate::{
    diagnostic::Result,
    tree::{Field, Keys, Node},
};

/// The maximum sizes of data that managers accept.
pub const SECRET_BYTES_MAX: usize = 500 * 1024 - 1;
const CONFIG_BYTES_MAX: usize = 1000 * 1024 - 1;

/// Adds the references to secrets and configs, sorted by name and without IDs.
pub(super) fn add_references(
    keys: &mut Keys<'_>,
    container: &mut ContainerSpec,
    scope: &mut StackScope<'_, '_>,
) -> Result<()> {
    for (secret_name, file) in files("secrets", keys, scope)? {
        let target = Some(secret_reference::Target::File(file));
        container.secrets.push(SecretReference { secret_name, target, ..Default::default() });
    }
    let mut add_config = |config_name, target| {
        container.configs.push(ConfigReference {
            config_name,
            target: Some(target),
            ..Default::default()
        });
    };
    for (name, file) in files("configs", keys, scope)? {
        add_config(name, config_reference::Target::File(file));
    }
    let account = keys.take("credential_spec");
    let source = match account.fields(["config", "file", "registry"])?.map(|field| field.0) {
        [None, None, None] => None,
        [Some(config), None, None] => {
            let name = scope.resolve("configs", config.text()?, config)?.name;
            add_config(name.clone(), config_reference::Target::Runtime(RuntimeTarget {}));
            Some(Source::Config(name))
        }
        [None, Some(file), None] => Some(Source::File(file.text()?.to_owned())),
        [None, None, Some(registry)] => Some(Source::Registry(registry.text()?.to_owned())),
        [_, _, Some(second)] | [_, Some(second), _] => {
            return Err(second.error("keep only one of config, file and registry"));
        }
    };
    container.privileges.get_or_insert_default().credential_spec =
        source.map(|source| CredentialSpec { source: Some(source) });
    container.secrets.sort_by(|one, other| one.secret_name.cmp(&other.secret_name));
    container.configs.sort_by(|one, other| one.config_name.cmp(&other.config_name));
    Ok(())
}

/// Returns the names of the objects that a service lists, and the files that they become.
fn files(
    section: &'static str,
    keys: &mut Keys<'_>,
    scope: &mut StackScope<'_, '_>,
) -> Result<Vec<(String, FileTarget)>> {
    let (mut files, mut targets) = (Vec::new(), BTreeSet::new());
    for item in keys.take(section).list()? {
        let [source, target, uid, gid, mode] =
            item.fields(["source", "target", "uid", "gid", "mode"])?;
        let key = source.required(item, "source")?.text()?;
        let text_or = |field: Field<'_>, default: &str| {
            Ok(Some(field.text()?).filter(|text| !text.is_empty()).unwrap_or(default.to_owned()))
        };
        let file = FileTarget {
            name: text_or(target, key)?,
            uid: text_or(uid, "0")?,
            gid: text_or(gid, "0")?,
            mode: mode.read(Node::mode)?.unwrap_or(0o444),
        };
        for (field, owner) in [(uid, &file.uid), (gid, &file.gid)] {
            if let Some(node) = field.0.filter(|_| owner.parse::<u32>().is_err()) {
                scope.refuse(&node.place, format!("must be a numeric ID, not \"{owner}\""));
            }
        }
        if !targets.insert(file.name.clone()) {
            scope.refuse(
                &item.place,
                format!("two {section} have the target {}: change one", file.name),
            );
        }
        files.push((scope.resolve(section, key, item)?.name, file));
    }
    Ok(files)
}

/// Returns the secrets or the configs. A stack creates its own even if they are unused.
pub(super) fn definitions(
    section: &'static str,
    scope: &mut StackScope<'_, '_>,
) -> Result<PayloadSet> {
    let mut set = PayloadSet::default();
    for (key, node) in Field(scope.root.get(section)).entries()? {
        let definition = scope.definition(key, node)?;
        let [file, variable, content, labels, templating, driver, options, ..] =
            definition.keys.fields([
                "file",
                "environment",
                "content",
                "labels",
                "template_driver",
                "driver",
                "driver_opts",
                "name",
                "external",
            ])?;

        // A project sends only what its services use, so the secret of a build stays on this machine.
        if scope.context.is_compose && !scope.is_used(section, key) {
            continue;
        }

        scope.ignore_external(&definition)?;
        let place = definition.place;
        if definition.is_external {
            match scope.is_used(section, key) {
                true => set.external.push(Declared { place, value: definition.name }),
                false => scope.ignore(Field(Some(node)), "no service uses it"),
            }
            continue;
        }

        let driver = match driver.0 {
            Some(name) => {
                scope.refuse(&name.place, "drivers are not supported: use `file` or `environment`");
                Some(Driver { name: name.text()?.to_owned(), options: options.pairs()? })
            }
            None => None,
        };
        let mut bytes = Vec::new();
        if driver.is_none() {
            scope.ignore(options, "there is no `driver`");
            bytes = data(node, [file, variable, content], scope)?;
            let bytes_max = if section == "secrets" { SECRET_BYTES_MAX } else { CONFIG_BYTES_MAX };
            if !(1..=bytes_max).contains(&bytes.len()) {
                scope.refuse(
                    &place,
                    format!("must have 1 to {bytes_max} bytes, not {}", bytes.len()),
                );
            }
        }

        if let Some(gap) = content.0.and_then(|text| unset(text, &scope.context).pop_first()) {
            set.unset_variables.insert(definition.name.clone(), gap.variable);
        }

        let value = SecretSpec {
            annotations: Some(scope.annotations(section, &place, definition.name, labels)?),
            data: bytes.into(),
            templating: template_driver(templating, scope)?,
            driver,
        };
        set.own.push(Declared { place, value });
    }
    Ok(set)
}

fn template_driver(field: Field<'_>, scope: &mut StackScope<'_, '_>) -> Result<Option<Driver>> {
    let name = field.text()?;
    let Some(node) = field.0.filter(|_| !name.is_empty()) else { return Ok(None) };
    if name != "golang" {
        scope.refuse(&node.place, format!("unknown template driver \"{name}\": use golang"));
    }
    Ok(Some(Driver { name, ..Driver::default() }))
}

/// Returns the data of a secret or config. `sources` are its keys `file`, `environment` and `content`.
pub(super) fn data(
    object: &Node,
    sources: [Field<'_>; 3],
    scope: &mut StackScope<'_, '_>,
) -> Result<Vec<u8>> {
    match sources.map(|field| field.0) {
        [Some(file), None, None] => scope.context.bytes(Path::new(file.text()?), &file.place),
        [None, Some(variable), None] => {
            let name = variable.text()?;
            let unset = || variable.error(format!("the variable {name} is not set: set it"));
            let value = scope.context.payload_variables.get(&variable.place).ok_or_else(unset)?;
            Ok(value.as_bytes().to_vec())
        }
        [None, None, Some(content)] => Ok(content.text()?.as_bytes().to_vec()),
        _ => Err(object.error("needs exactly one of file, environment, content and external")),
    }
}
