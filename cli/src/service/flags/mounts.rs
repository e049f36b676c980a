//! The flags for mounts. Those with a type in their name add mounts, unlike other lists.

use protocol::wire::{Mount, ServiceSpec};
use swarm_client::Error;

use super::{
    edit::{Edit, ListKeys, each},
    flag::{Flag, Setter},
    parts::container,
};
use crate::value::{self, Invalid, List};

pub(super) const FLAGS: &[Flag] = &[
    Flag::new(
        "bind",
        "Bind mounts (source:target[:ro])",
        Setter::Items(value::bind_mounts, |spec, texts| add(spec, texts, value::bind)),
    ),
    Flag::new(
        "volume",
        "Anonymous volumes (/target)",
        Setter::Items(str::parse::<List>, |spec, texts| add(spec, texts, value::volume)),
    ),
    Flag::new(
        "npipe",
        "Named pipes of the node (source:target[:ro])",
        Setter::Items(str::parse::<List>, |spec, texts| add(spec, texts, value::npipe)),
    ),
    Flag::new(
        "tmpfs",
        "Tmpfs mounts (/target[:size=64m,mode=700,ro,noexec])",
        Setter::Items(value::file_systems, |spec, texts| add(spec, texts, value::tmpfs)),
    ),
    Flag::new(
        "mount",
        "Mounts (type=volume,source=data,target=/data)",
        Setter::List(value::records, |spec, edit| change(spec, edit, value::mount)),
    )
    .refusing_drops(),
];

fn add(
    spec: &mut ServiceSpec,
    texts: &[String],
    read: fn(&str) -> Result<Mount, Invalid>,
) -> Result<(), Error> {
    change(spec, &Edit::Add(texts.to_vec()), read).map(drop)
}

fn change(
    spec: &mut ServiceSpec,
    edit: &Edit,
    read: fn(&str) -> Result<Mount, Invalid>,
) -> ListKeys {
    let key = |mount: &Mount| mount.target.clone();
    edit.apply_matching(&mut container(spec)?.mounts, each(read), key, is_named)
}

/// Whether a mount has the target of a record, and its source and type if the record has them.
fn is_named(text: &str, mount: &Mount) -> bool {
    value::mount(text).is_ok_and(|named| {
        named.target == mount.target
            && (named.source.is_empty() || named.source == mount.source)
            && (!value::has_field(text, "type") || named.r#type == mount.r#type)
    })
}
