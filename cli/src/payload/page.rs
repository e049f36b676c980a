//! The output of `ls` and `inspect` for secrets and configs.

use protocol::wire::Secret;

use super::{PayloadKind, versions};
use crate::{
    annotations,
    text::{
        Page,
        table::{Layout, Table},
    },
};

pub(super) fn listing(kind: PayloadKind, objects: &[Secret], quiet: bool) -> Page {
    if quiet {
        return Page::of_lines(objects.iter().map(|one| &one.id));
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

/// The page, with the lines of a config. No manager returns the data of a secret.
pub(super) fn page(object: &Secret) -> Page {
    let spec = object.spec.clone().unwrap_or_default();
    let page = annotations::page_head(&object.id, spec.annotations.as_ref(), object.meta.as_ref());
    let mut page = Layout::PAGE.align(&page);
    if !spec.data.is_empty() {
        page.line("Payload:");
        page.paragraph(&Page::of_document(&spec.data));
        if !spec.data.ends_with(b"\n") {
            page.line("");
        }
    }
    page
}
