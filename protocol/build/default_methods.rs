//! Adds default methods to the generated traits, so that programs written for earlier releases still compile.

use std::{error::Error, fs, path::Path};

/// Methods that were added to services after their release, each with its generated trait. They get default bodies,
/// so that earlier implementations of these traits compile. New calls go into new services, and not into this list.
const METHODS_WITH_DEFAULTS: &[(&str, &str)] = &[
    ("Ingress", "wake"),
    ("LocalNode", "add_manager_address"),
    ("Updates", "promote"),
    ("Updates", "start_run"),
    ("Updates", "stop_run"),
];

const DEFAULT_BODY: &str = r#" {
            drop(request);
            Err(tonic::Status::unimplemented("this server does not implement the method"))
        }"#;

/// Gives the `METHODS_WITH_DEFAULTS` a body that answers "unimplemented", by replacing the semicolon of
/// each declaration in the generated file. tonic's own option for default bodies would remove the
/// associated types of streams, and so break the implementations that define these types.
pub(crate) fn add(generated: &Path) -> Result<(), Box<dyn Error>> {
    let mut code = fs::read_to_string(generated)?;

    for (service, method) in METHODS_WITH_DEFAULTS {
        let find_after = |start: usize, text: &str| {
            let found = code[start..].find(text).map(|distance| start + distance);
            found.ok_or_else(|| format!("{service}::{method} was not generated: no `{text}`"))
        };
        let trait_start = find_after(0, &format!("pub trait {service}:"))?;
        let method_start = find_after(trait_start, &format!("async fn {method}("))?;
        let semicolon = find_after(method_start, ";")?;

        code.replace_range(semicolon..=semicolon, DEFAULT_BODY);
    }

    Ok(fs::write(generated, code)?)
}
