//! References to secrets and configs, and external certificate authorities.

use std::{collections::BTreeMap, str::FromStr};

use protocol::wire::{ExternalCa, FileTarget, external_ca::CaProtocol};

use super::{Invalid, list::fields};

/// The default mode of the files with secrets and configs.
const FILE_MODE: u32 = 0o444;

/// A secret or a config, and its file in the task.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Reference {
    pub(crate) name: String,
    pub(crate) file: FileTarget,
}

/// Parses `name[:file]`, or a record of fields. The file has the name of the object by default.
pub(crate) fn reference(kind: &str, text: &str) -> Result<Reference, Invalid> {
    let (name, file) = match text.contains('=') {
        true => record(text)?,
        false => {
            let (name, file) = text.split_once(':').unwrap_or((text, text));
            let file = FileTarget { name: file.to_owned(), mode: FILE_MODE, ..Default::default() };
            (name.to_owned(), file)
        }
    };
    if name.is_empty() {
        return Err(Invalid::new(format!("invalid {kind} name provided")));
    }
    if file.name.is_empty() {
        return Err(Invalid::new("invalid presentation name provided"));
    }
    Ok(Reference { name, file })
}

fn record(text: &str) -> Result<(String, FileTarget), Invalid> {
    let (mut name, mut target) = (String::new(), None);
    let mut file = FileTarget { mode: FILE_MODE, ..FileTarget::default() };
    for (key, value) in fields(text, &[])? {
        match &*key {
            "source" | "src" => name = value,
            "target" => target = Some(value),
            "uid" => file.uid = value,
            "gid" => file.gid = value,
            "mode" => {
                // The other bits have the places that Go gives them.
                let mode = u32::from_str_radix(&value, 8).ok().filter(|mode| *mode <= 0o777);
                file.mode =
                    mode.ok_or_else(|| Invalid::new(format!("invalid value for mode: {value}")))?;
            }
            _ => return Err(Invalid::key(&key, text)),
        }
    }
    file.name = target.unwrap_or_else(|| name.clone());
    Ok((name, file))
}

/// An external certificate authority: one CSV record of `key=value`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Authority(pub(crate) ExternalCa);

impl FromStr for Authority {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let (mut protocol, mut url) = (None, None);
        let (mut options, mut ca_cert) = (BTreeMap::new(), Vec::new());
        for (key, value) in fields(text, &[])? {
            match key.to_lowercase().as_str() {
                "protocol" if value.eq_ignore_ascii_case("cfssl") => {
                    protocol = Some(CaProtocol::Cfssl);
                }
                "protocol" => {
                    let text = format!("unrecognized external CA protocol {value}");
                    return Err(Invalid::new(text));
                }
                "url" => url = Some(value),
                "cacert" => {
                    let unreadable =
                        |error| Invalid::new(format!("cannot read cacert {value}: {error}"));
                    ca_cert = crate::input::read_file(value.as_ref()).map_err(unreadable)?;
                }
                _ => drop(options.insert(key, value)),
            }
        }
        let needs =
            |what| Invalid::new(format!("the external-ca option needs a {what}= parameter"));
        let protocol = protocol.ok_or_else(|| needs("protocol"))?.into();
        let url = url.ok_or_else(|| needs("url"))?;
        Ok(Self(ExternalCa { protocol, url, options, ca_cert: ca_cert.into() }))
    }
}
