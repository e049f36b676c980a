//! Compiles the `.proto` files with a compiler written in Rust, so that `cargo build` does not need
//! `protoc`, and generates the table of RPCs with their access rules. It also adds default methods
//! and traits to the generated code, so that programs written for earlier releases still compile.

use std::{
    env,
    error::Error,
    fmt::Write,
    fs,
    path::{Path, PathBuf},
};

use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor, Value};

/// All compiled files, relative to `proto/`.
const FILES: &[&str] = &[
    "docker/swarmkit/v1/ca.proto",
    "docker/swarmkit/v1/control.proto",
    "docker/swarmkit/v1/dispatcher.proto",
    "docker/swarmkit/v1/health.proto",
    "docker/swarmkit/v1/logbroker.proto",
    "docker/swarmkit/v1/objects.proto",
    "docker/swarmkit/v1/raft.proto",
    "docker/swarmkit/v1/resource.proto",
    "docker/swarmkit/v1/snapshot.proto",
    "docker/swarmkit/v1/specs.proto",
    "docker/swarmkit/v1/types.proto",
    "docker/swarmkit/v1/watch.proto",
    "raftpb/raft.proto",
    "swarm/v1/advisor.proto",
    "swarm/v1/backup.proto",
    "swarm/v1/diagnostics.proto",
    "swarm/v1/doubt.proto",
    "swarm/v1/exec.proto",
    "swarm/v1/extensions.proto",
    "swarm/v1/findings.proto",
    "swarm/v1/http.proto",
    "swarm/v1/image_volumes.proto",
    "swarm/v1/images.proto",
    "swarm/v1/ingress.proto",
    "swarm/v1/local_manager.proto",
    "swarm/v1/local_node.proto",
    "swarm/v1/networks.proto",
    "swarm/v1/operator.proto",
    "swarm/v1/options.proto",
    "swarm/v1/permissions.proto",
    "swarm/v1/placement.proto",
    "swarm/v1/plans.proto",
    "swarm/v1/project_data.proto",
    "swarm/v1/project_facts.proto",
    "swarm/v1/replication.proto",
    "swarm/v1/restarts.proto",
    "swarm/v1/sent_folders.proto",
    "swarm/v1/stacks.proto",
    "swarm/v1/summary.proto",
    "swarm/v1/updates.proto",
    "swarm/v1/usage.proto",
    "swarm/v1/viewer.proto",
    "swarm/v1/volume_backup.proto",
    "swarm/v1/volume_copies.proto",
    "swarm/v1/volume_data.proto",
    "swarm/v1/volume_moves.proto",
    "swarm/v1/volumes.proto",
    "swarm/v1/workloads.proto",
];

/// The files that define this project's own services.
const OWN: &[&str] = &[
    "swarm/v1/advisor.proto",
    "swarm/v1/backup.proto",
    "swarm/v1/diagnostics.proto",
    "swarm/v1/doubt.proto",
    "swarm/v1/exec.proto",
    "swarm/v1/extensions.proto",
    "swarm/v1/findings.proto",
    "swarm/v1/http.proto",
    "swarm/v1/image_volumes.proto",
    "swarm/v1/images.proto",
    "swarm/v1/ingress.proto",
    "swarm/v1/local_manager.proto",
    "swarm/v1/local_node.proto",
    "swarm/v1/networks.proto",
    "swarm/v1/operator.proto",
    "swarm/v1/permissions.proto",
    "swarm/v1/placement.proto",
    "swarm/v1/plans.proto",
    "swarm/v1/project_data.proto",
    "swarm/v1/project_facts.proto",
    "swarm/v1/replication.proto",
    "swarm/v1/sent_folders.proto",
    "swarm/v1/stacks.proto",
    "swarm/v1/summary.proto",
    "swarm/v1/updates.proto",
    "swarm/v1/usage.proto",
    "swarm/v1/viewer.proto",
    "swarm/v1/volume_backup.proto",
    "swarm/v1/volume_copies.proto",
    "swarm/v1/volume_data.proto",
    "swarm/v1/volume_moves.proto",
    "swarm/v1/volumes.proto",
    "swarm/v1/workloads.proto",
];

/// Methods that were added to services after their release, each with its generated trait. They get default bodies,
/// so that earlier implementations of these traits compile. New calls go into new services, and not into this list.
const METHODS_WITH_DEFAULTS: &[(&str, &str)] = &[
    ("Ingress", "wake"),
    ("LocalNode", "add_manager_address"),
    ("Updates", "promote"),
    ("Updates", "start_run"),
    ("Updates", "stop_run"),
];

/// Messages that were `Eq` and `Hash` in a release, and the messages that they now contain. prost no longer derives
/// these traits once a message contains a map or a list of messages.
const HASHABLE_MESSAGES: &[&str] = &[
    ".docker.swarmkit.v1.ContainerStatus",
    ".swarm.v1.BackupPart",
    ".swarm.v1.CompareFolderRequest",
    ".swarm.v1.ContainerRestarts",
    ".swarm.v1.ExecInput",
    ".swarm.v1.FolderRules",
    ".swarm.v1.HostCertificate",
    ".swarm.v1.ListLocalVolumesRequest",
    ".swarm.v1.LocalVolume",
    ".swarm.v1.SavedGroup",
    ".swarm.v1.SavedVolume",
    ".swarm.v1.StartRunRequest",
    ".swarm.v1.VolumeCatalog",
    ".swarm.v1.VolumeMove",
    ".swarm.v1.VolumePart",
    ".swarm.v1.VolumeTransfer",
];

/// The `oneof` fields that lack the traits for the same reason.
const HASHABLE_ONEOFS: &[&str] = &[
    ".docker.swarmkit.v1.TaskStatus.runtime_status",
    ".swarm.v1.ExecInput.input",
    ".swarm.v1.VolumePart.content",
];

const DEFAULT_BODY: &str = r#" {
            drop(request);
            Err(tonic::Status::unimplemented("this server does not implement the method"))
        }"#;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=proto");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let mut compiler = protox::Compiler::new(["proto"])?;
    compiler.include_imports(true).open_files(FILES)?;
    fs::write(out.join("descriptors.bin"), compiler.encode_file_descriptor_set())?;
    fs::write(out.join("rpcs.rs"), rpcs(&compiler.descriptor_pool())?)?;
    let raftpb = protox::compile(["raftpb/raft.proto"], ["proto"])?;
    configure().compile_fds(raftpb)?;
    // Not among the files above: no daemon serves these calls.
    let csi = protox::compile(["csi/v1/csi.proto"], ["proto"])?;
    configure()
        .extern_path(".docker.swarmkit.v1", "crate::wire")
        .extern_path(".swarm.v1", "crate::swarm")
        .compile_fds(csi)?;
    let all = compiler.file_descriptor_set();
    configure()
        .extern_path(".raftpb", "crate::raftpb")
        .extern_path(".swarm.v1", "crate::swarm")
        .compile_fds(all)?;
    // Compiled separately, so that these messages use the types of `docker.swarmkit.v1` from `crate::wire`.
    let mut swarm = protox::compile(OWN, ["proto"])?;
    // The services of imported files would be generated again, in place of their messages.
    let imported = swarm.file.iter_mut().filter(|file| file.package() != "swarm.v1");
    imported.for_each(|file| file.service.clear());
    configure()
        .extern_path(".docker.swarmkit.v1", "crate::wire")
        .extern_path(".raftpb", "crate::raftpb")
        .compile_fds(swarm)?;
    add_default_bodies(&out.join("swarm.v1.rs"))
}

/// Gives the `METHODS_WITH_DEFAULTS` a body that answers "unimplemented", by replacing the semicolon of
/// each declaration in the generated file. tonic's own option for default bodies would remove the
/// associated types of streams, and so break the implementations that define these types.
fn add_default_bodies(generated: &Path) -> Result<(), Box<dyn Error>> {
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

/// Returns the settings of the code generator that all `.proto` packages share.
fn configure() -> tonic_prost_build::Builder {
    let builder = tonic_prost_build::configure().build_transport(false).btree_map(".").bytes(".");
    let mut builder = builder.codec_path("crate::codec::CompactCodec");

    let traits = "#[derive(Eq, Hash)]";
    for message in HASHABLE_MESSAGES {
        builder = builder.message_attribute(message, traits);
    }
    for oneof in HASHABLE_ONEOFS {
        builder = builder.enum_attribute(oneof, traits);
    }

    // Few services and tasks have these fields. Unboxed, the fields would make all of them larger.
    builder
        .boxed(".docker.swarmkit.v1.ContainerStatus.image_volumes")
        .boxed(".docker.swarmkit.v1.ContainerStatus.restarts")
        .boxed(".docker.swarmkit.v1.Service.stable")
        .boxed(".docker.swarmkit.v1.Service.workload")
        .boxed(".docker.swarmkit.v1.Task.restart_permit")
        .boxed(".swarm.v1.StartRunRequest.options")
        .boxed(".swarm.v1.CompareFolderRequest.rules")
        .boxed(".swarm.v1.FolderComparison.merge")
        .boxed(".swarm.v1.GetStackResponse.data")
        .boxed(".swarm.v1.LocalVolume.project_path")
        .boxed(".swarm.v1.ProjectFacts.data")
        .boxed(".swarm.v1.StableSpec.workload")
}

/// Generates one row for every method with its access rules.
fn rpcs(pool: &DescriptorPool) -> Result<String, Box<dyn Error>> {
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
