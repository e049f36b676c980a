//! Generates the table of RPCs with their access rules.

use std::{error::Error, fmt::Write};

use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor, Value};

/// Generates one row for every method with its access rules.
pub(crate) fn generate(pool: &DescriptorPool) -> Result<String, Box<dyn Error>> {
    let mut rows = String::from("&[\n");
    let access = pool.get_extension_by_name("swarm.v1.access").ok_or("the option is defined")?;
    for service in pool.services() {
        for method in service.methods() {
            let options = method.options();
            let value = options.get_extension(&access);
            let access = value.as_message().ok_or("the option is a message")?;
            rows.push_str(&row(&method, access)?);
        }
    }
    rows.push(']');
    Ok(rows)
}

fn row(method: &MethodDescriptor, access: &DynamicMessage) -> Result<String, Box<dyn Error>> {
    let flag = |name: &str| access.get_field_by_name(name).and_then(|value| value.as_bool());
    let mut row = String::from("Rpc { ");
    let (service, name) = (method.parent_service().full_name(), method.name());
    write!(row, "path: \"/{service}/{name}\", roles: &[")?;
    let roles = access.get_field_by_name("role").ok_or("the field is defined")?;
    for role in roles.as_list().into_iter().flatten().filter_map(Value::as_str) {
        row.push_str(match role {
            "swarm-manager" => "Role::Manager, ",
            "swarm-worker" => "Role::Worker, ",
            other => return Err(format!("{name}: no role is called {other}").into()),
        });
    }
    let operator = access.get_field_by_name("operator").ok_or("the field is defined")?;
    let operator = match operator.as_str().unwrap_or_default() {
        "" => "None",
        "viewer" => "Some(OperatorRole::Viewer)",
        "deployer" => "Some(OperatorRole::Deployer)",
        "admin" => "Some(OperatorRole::Admin)",
        other => return Err(format!("{name}: no role of operators is called {other}").into()),
    };
    writeln!(
        row,
        "], operator: {operator}, allows_anonymous: {}, is_leader_only: {}, is_read_only: {}, client_streaming: {}, \
         server_streaming: {} }},",
        flag("anybody").ok_or("the field is defined")?,
        flag("leader").ok_or("the field is defined")?,
        flag("read_only").ok_or("the field is defined")?,
        method.is_client_streaming(),
        method.is_server_streaming(),
    )?;
    Ok(row)
}
