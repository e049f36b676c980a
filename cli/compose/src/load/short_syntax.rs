//! Expands ports and volumes that are written as one string.

use crate::{
    context::Context,
    diagnostic::Result,
    notation::port,
    tree::{LIMITING_OPTION_KEY, Node, Value},
};

const PROPAGATIONS: [&str; 6] = ["rprivate", "private", "rshared", "shared", "rslave", "slave"];

/// What users write to limit a mount, in any case of letters. Only `ro` itself has that effect.
const LIMITING_OPTIONS: [&str; 7] =
    ["nodev", "noexec", "nosuid", "read-only", "read_only", "readonly", "ro"];

/// Returns one mapping for each port of an item, which can have ranges.
pub(super) fn ports(item: &Node, context: &mut Context<'_>) -> Result<Vec<Node>> {
    let (template, short) = match item.as_text() {
        Some(text) => {
            let mut parts = text.rsplitn(3, ':');
            let (target, published) = (parts.next().unwrap_or_default(), parts.next());
            let address = parts.next().map(|address| ("host_ip", address.trim_matches(['[', ']'])));
            let published = published.filter(|published| !published.is_empty()).unwrap_or("0");
            (item.with_fields(address), format!("{published}:{target}"))
        }
        None if item.text_of("published").contains('-') && item.get("target").is_some() => {
            (item.clone(), format!("{}:{}", item.text_of("published"), item.text_of("target")))
        }
        None => return Ok(vec![item.clone()]),
    };
    let ports = port::ranges(&short).map_err(|error| {
        item.error(format!("invalid port: use [IP:][PUBLISHED:]TARGET[/PROTOCOL]; {error}"))
    })?;
    let extent = template.extent();
    context.count(&item.place, ports.len() * (extent.values + 6), ports.len() * extent.bytes)?;
    let number = |port: u32| item.with(Value::Scalar { text: port.to_string(), is_plain: true });
    let expanded = ports.into_iter().map(|port| {
        let mut long = template.clone();
        let keys = long.as_map_mut().expect("both templates are mappings");
        keys.insert("target".to_owned(), number(port.target_port));
        if port.published_port != 0 {
            keys.insert("published".to_owned(), number(port.published_port));
        }
        let protocol = port.protocol().as_str_name().to_lowercase();
        keys.entry("protocol".to_owned()).or_insert_with(|| item.with_text(protocol));
        long
    });
    Ok(expanded.collect())
}

/// Whether a path is absolute on Linux or on Windows.
pub(super) fn is_absolute(path: &str) -> bool {
    path.starts_with('/') || path.starts_with(r"\\") || has_drive(path)
}

fn has_drive(path: &str) -> bool {
    matches!(path.as_bytes(), [letter, b':', b'\\', ..] if letter.is_ascii_alphabetic())
}

/// Splits a text at colons, except for those of Windows drives.
fn sections(mut text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    loop {
        let start = if has_drive(text) { 2 } else { 0 };
        let Some(end) = text[start..].find(':') else { break };
        found.push(&text[..start + end]);
        text = &text[start + end + 1..];
    }
    found.push(text);
    found
}

/// Expands `[SOURCE:]TARGET[:OPTIONS]`.
pub(super) fn volume(item: &Node, context: &mut Context<'_>) -> Result<Node> {
    let Some(text) = item.as_text() else { return Ok(item.clone()) };
    let sections = sections(text);
    let (source, target, options) = match sections[..] {
        _ if sections.len() > 3 || sections.contains(&"") => {
            return Err(item.mismatch("[SOURCE:]TARGET[:OPTIONS]"));
        }
        [source, target, options] => (source, target, options),
        [source, target] => (source, target, ""),
        _ => return Ok(item.with_fields([("type", "volume"), ("target", text)])),
    };
    let is_bind = source.starts_with(['.', '~']) || is_absolute(source);
    let kind = if is_bind { "bind" } else { "volume" };
    let mut long = item.with_fields([("type", kind), ("source", source), ("target", target)]);
    let keys = long.as_map_mut().expect("it was built as a mapping");
    let mut bind_options = Vec::new();
    for option in options.split(',').filter(|option| !option.is_empty()) {
        context.count(&item.place, 1, 0)?;
        let (key, value) = match option {
            "ro" => ("read_only", item.with_text("true")),
            "rw" => ("read_only", item.with_text("false")),
            "nocopy" if !is_bind => ("volume", item.with_fields([("nocopy", "true")])),
            _ if is_bind && PROPAGATIONS.contains(&option) => {
                bind_options.push(("propagation", option));
                continue;
            }
            "z" | "Z" if context.is_compose && is_bind => {
                bind_options.push(("selinux", option));
                continue;
            }
            // These options ask for SELinux labels, which engines give to volumes anyway.
            "z" | "Z" if context.is_compose => continue,
            // These options have an effect only on macOS.
            "cached" | "delegated" | "consistent" if context.is_compose => continue,
            "z" | "Z" => {
                let text =
                    format!("the option `{option}` is ignored: files keep their SELinux labels");
                context.warn(&item.place, text);
                continue;
            }
            _ if LIMITING_OPTIONS.contains(&option.trim().to_lowercase().as_str()) => {
                (LIMITING_OPTION_KEY, item.with_text(option))
            }
            _ => {
                context.warn(&item.place, format!("the option `{option}` is ignored"));
                continue;
            }
        };
        keys.insert(key.to_owned(), value);
    }

    if !bind_options.is_empty() {
        keys.insert("bind".to_owned(), item.with_fields(bind_options));
    }
    Ok(long)
}
