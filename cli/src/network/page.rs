//! The output of `network ls` and `network inspect`.

use std::collections::BTreeMap;

use protocol::wire::{Driver, IpamConfig, Network};

use crate::text::{
    Page,
    table::{Layout, Table},
};

fn name(network: &Network) -> &str {
    let spec = network.spec.as_ref();
    spec.and_then(|spec| spec.annotations.as_ref()).map_or("", |annotations| &annotations.name)
}

pub(super) fn listing(networks: &[Network], quiet: bool) -> Page {
    if quiet {
        return Page::of_lines(networks.iter().map(|network| &network.id));
    }
    let mut table = Table::new(&["ID", "Name", "Driver"]);
    for network in networks {
        // A new network has no driver until it is allocated.
        let driver = network.driver_state.as_ref().map_or("", |driver| &driver.name);
        table.row(&[&network.id, name(network), driver]);
    }
    table.align(Layout::LIST)
}

pub(super) fn page(network: &Network) -> Page {
    let spec = network.spec.clone().unwrap_or_default();
    let labels = spec.annotations.unwrap_or_default().labels;
    let mut page = Page::default();
    page.field("ID", &network.id);
    page.field("Name", name(network));
    page.heading("Spec:");
    if !labels.is_empty() {
        page.heading("  Labels:");
        page.append(&pairs(&labels, "    "));
    }
    page.field("  IPv6Enabled", spec.ipv6_enabled);
    page.field("  Internal", spec.internal);
    if let Some(driver) = &network.driver_state {
        page.heading("Driver:");
        page.append(&driver_lines(driver, "  "));
    }
    if let Some(ipam) = &network.ipam {
        page.heading("IPAM:");
        if let Some(driver) = &ipam.driver {
            page.heading("  Driver:");
            page.append(&driver_lines(driver, "    "));
        }
        for config in &ipam.configs {
            page.append(&config_lines(config));
        }
    }
    Layout::PAGE.align(&page)
}

fn driver_lines(driver: &Driver, indent: &str) -> Page {
    let mut lines = Page::default();
    lines.field(format!("{indent}Name"), &driver.name);
    if !driver.options.is_empty() {
        lines.heading(format!("{indent}Options:"));
        lines.append(&pairs(&driver.options, &format!("{indent}  ")));
    }
    lines
}

fn config_lines(config: &IpamConfig) -> Page {
    let mut lines = Page::default();
    lines.heading("  IPAM Config:");
    lines.field("    Family", config.family().as_str_name());
    lines.optional_field("    Subnet", &config.subnet);
    lines.optional_field("    Range", &config.range);
    lines.optional_field("    Gateway", &config.gateway);
    if !config.reserved.is_empty() {
        lines.heading("    Reserved:");
        lines.append(&pairs(&config.reserved, "      "));
    }
    lines
}

fn pairs(pairs: &BTreeMap<String, String>, indent: &str) -> Page {
    Page::of_lines(pairs.iter().map(|(key, value)| format!("{indent}{key} = {value}")))
}
