//! Leads the unary calls of the generated clients and servers through `src/grpc`, which gives the reason.

use std::{collections::BTreeSet, error::Error, fs, path::Path};

use heck::ToUpperCamelCase;
use prost_reflect::{DescriptorPool, MessageDescriptor};

/// The packages that have services, each with the module that includes its generated code.
const PACKAGES: [(&str, &str); 3] =
    [("csi.v1", "csi"), ("docker.swarmkit.v1", "wire"), ("swarm.v1", "swarm")];

/// The expressions with which tonic's generated code makes and answers a unary call, and their replacements.
const REPLACEMENTS: [(&str, &str); 2] = [
    (
        "self.inner.unary(req, path, codec)",
        "crate::grpc::client::call(&mut self.inner, req, path, codec)",
    ),
    ("grpc.unary(method, req)", "crate::grpc::server::answer(&mut grpc, method, req)"),
];

/// Edits the generated files in a folder, and adds the list of the messages that calls send.
pub(crate) fn apply(pool: &DescriptorPool, folder: &Path) -> Result<(), Box<dyn Error>> {
    for (package, _) in PACKAGES {
        replace_calls(&folder.join(format!("{package}.rs")))?;
    }

    Ok(fs::write(folder.join("messages_of_calls.rs"), messages_of_calls(pool)?)?)
}

fn replace_calls(generated: &Path) -> Result<(), Box<dyn Error>> {
    let mut code = fs::read_to_string(generated)?;

    for (original, replacement) in REPLACEMENTS {
        if !code.contains(original) {
            return Err(
                format!("tonic no longer generates `{original}`: adapt REPLACEMENTS").into()
            );
        }
        code = code.replace(original, replacement);
    }

    Ok(fs::write(generated, code)?)
}

/// Returns a call of the macro `messages_of_calls` with the type of every request and response.
fn messages_of_calls(pool: &DescriptorPool) -> Result<String, Box<dyn Error>> {
    let mut types = BTreeSet::new();
    for service in pool.services() {
        for method in service.methods() {
            types.insert(rust_type(&method.input())?);
            types.insert(rust_type(&method.output())?);
        }
    }

    let lines = String::from_iter(types.iter().map(|name| format!("    {name},\n")));
    Ok(format!("messages_of_calls! {{\n{lines}}}\n"))
}

/// Returns the path of the struct that prost generates for a top-level message.
fn rust_type(message: &MessageDescriptor) -> Result<String, String> {
    let known = PACKAGES.iter().find(|(package, _)| *package == message.package_name());
    let Some((_, module)) = known else {
        return Err(format!("add the package of {} to PACKAGES", message.full_name()));
    };

    Ok(format!("crate::{module}::{}", message.name().to_upper_camel_case()))
}
