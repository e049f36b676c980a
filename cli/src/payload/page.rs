//! The output of `ls` and `inspect` for secrets and configs.

use protocol::wire::Secret;

use super::{PayloadKind, versions};
use crate::{
    annotations,
    text::table::{Layout, Table},
};

pub(super) fn listing(kind: PayloadKind, objects: &[Secret], quiet: bool) -> String {
    if quiet {
        return objects.iter().map(|one| format!("{}\n", one.id)).collect();
    }
    let mut table = Table::new(match kind {
        PayloadKind::Secret => &["ID", "Name", "Driver", "Created"],
        PayloadKind::Config => &["ID", "Name", "Created"],
    });
    for one in objects {
        let name = versions::name(one);
        let driver = one.spec.as_ref().and_then(|spec| spec.driver.as_ref());
        let driver = driver.map_or("", |driver| &driver.name);
        let created = annotations::age(one.meta.as_ref());
        match kind {
            PayloadKind::Secret => table.row(&[&one.id, name, driver, &created]),
            PayloadKind::Config => table.row(&[&one.id, name, &created]),
        }
    }
    table.align(Layout::TASKS)
}

/// The page, with the data of a config as it is. No manager returns that of a secret.
pub(super) fn page(object: &Secret) -> Vec<u8> {
    let spec = object.spec.clone().unwrap_or_default();
    let page = annotations::page_head(&object.id, spec.annotations.as_ref(), object.meta.as_ref());
    let mut page = Layout::PAGE.align(&page).into_bytes();
    if !spec.data.is_empty() {
        page.extend_from_slice(b"Payload:\n\n");
        page.extend_from_slice(&spec.data);
        if !spec.data.ends_with(b"\n") {
            page.push(b'\n');
        }
    }
    page
}
