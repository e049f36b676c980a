//! Compiles the `.proto` files with a compiler written in Rust, so that `cargo build` does not need `protoc`.

mod access_table;
mod untyped_calls;

use std::{env, error::Error, fs, path::PathBuf};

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
    "swarm/v1/backup_records.proto",
    "swarm/v1/changes.proto",
    "swarm/v1/cluster_backups.proto",
    "swarm/v1/compose_service.proto",
    "swarm/v1/diagnostics.proto",
    "swarm/v1/doubt.proto",
    "swarm/v1/exec.proto",
    "swarm/v1/extensions.proto",
    "swarm/v1/findings.proto",
    "swarm/v1/http.proto",
    "swarm/v1/image_volumes.proto",
    "swarm/v1/images.proto",
    "swarm/v1/ingress.proto",
    "swarm/v1/kept_logs.proto",
    "swarm/v1/local_manager.proto",
    "swarm/v1/local_node.proto",
    "swarm/v1/networks.proto",
    "swarm/v1/node_objects.proto",
    "swarm/v1/operator.proto",
    "swarm/v1/options.proto",
    "swarm/v1/permissions.proto",
    "swarm/v1/placement.proto",
    "swarm/v1/plans.proto",
    "swarm/v1/preparation.proto",
    "swarm/v1/problems.proto",
    "swarm/v1/project_data.proto",
    "swarm/v1/project_facts.proto",
    "swarm/v1/projects.proto",
    "swarm/v1/replication.proto",
    "swarm/v1/restarts.proto",
    "swarm/v1/sent_folders.proto",
    "swarm/v1/sharing.proto",
    "swarm/v1/stacks.proto",
    "swarm/v1/status_reasons.proto",
    "swarm/v1/summary.proto",
    "swarm/v1/task_reasons.proto",
    "swarm/v1/updates.proto",
    "swarm/v1/usage.proto",
    "swarm/v1/viewer.proto",
    "swarm/v1/vitals.proto",
    "swarm/v1/volume_backup.proto",
    "swarm/v1/volume_copies.proto",
    "swarm/v1/volume_data.proto",
    "swarm/v1/volume_moves.proto",
    "swarm/v1/volumes.proto",
    "swarm/v1/workloads.proto",
];

/// Not among the files above: no daemon serves these calls.
const CSI_FILE: &str = "csi/v1/csi.proto";

/// The files that define this project's own services.
const OWN: &[&str] = &[
    "swarm/v1/advisor.proto",
    "swarm/v1/backup.proto",
    "swarm/v1/backup_records.proto",
    "swarm/v1/changes.proto",
    "swarm/v1/cluster_backups.proto",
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
    "swarm/v1/node_objects.proto",
    "swarm/v1/operator.proto",
    "swarm/v1/permissions.proto",
    "swarm/v1/placement.proto",
    "swarm/v1/plans.proto",
    "swarm/v1/preparation.proto",
    "swarm/v1/problems.proto",
    "swarm/v1/project_data.proto",
    "swarm/v1/project_facts.proto",
    "swarm/v1/projects.proto",
    "swarm/v1/replication.proto",
    "swarm/v1/sent_folders.proto",
    "swarm/v1/sharing.proto",
    "swarm/v1/stacks.proto",
    "swarm/v1/status_reasons.proto",
    "swarm/v1/summary.proto",
    "swarm/v1/task_reasons.proto",
    "swarm/v1/updates.proto",
    "swarm/v1/usage.proto",
    "swarm/v1/viewer.proto",
    "swarm/v1/vitals.proto",
    "swarm/v1/volume_backup.proto",
    "swarm/v1/volume_copies.proto",
    "swarm/v1/volume_data.proto",
    "swarm/v1/volume_moves.proto",
    "swarm/v1/volumes.proto",
    "swarm/v1/workloads.proto",
];

#[expect(clippy::print_stdout, reason = "cargo reads the output")]
fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=proto");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let mut compiler = protox::Compiler::new(["proto"])?;
    compiler.include_imports(true).open_files(FILES)?;
    fs::write(out.join("descriptors.bin"), compiler.encode_file_descriptor_set())?;
    fs::write(out.join("rpcs.rs"), access_table::generate(&compiler.descriptor_pool())?)?;
    let raftpb = protox::compile(["raftpb/raft.proto"], ["proto"])?;
    configure().compile_fds(raftpb)?;
    let csi = protox::compile([CSI_FILE], ["proto"])?;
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

    // From here on, the pool also has the services of CSI.
    compiler.open_file(CSI_FILE)?;
    untyped_calls::apply(&compiler.descriptor_pool(), &out)
}

/// Returns the settings of the code generator that all `.proto` packages share.
fn configure() -> tonic_prost_build::Builder {
    let builder = tonic_prost_build::configure().build_transport(false).btree_map(".").bytes(".");
    let builder = builder.codec_path("crate::grpc::codec::CompactCodec");

    // Few services and tasks have these fields. Unboxed, the fields would make all of them larger.
    builder
        .boxed(".docker.swarmkit.v1.ContainerStatus.image_volumes")
        .boxed(".docker.swarmkit.v1.ContainerStatus.restarts")
        .boxed(".docker.swarmkit.v1.Service.stable")
        .boxed(".docker.swarmkit.v1.Service.workload")
        .boxed(".docker.swarmkit.v1.ServiceSpec.compose")
        .boxed(".docker.swarmkit.v1.Task.compose_service")
        .boxed(".docker.swarmkit.v1.Task.kept_volumes")
        .boxed(".docker.swarmkit.v1.Task.provenance")
        .boxed(".docker.swarmkit.v1.Task.restart_permit")
        .boxed(".docker.swarmkit.v1.TaskStatus.recorded_error_reason")
        .boxed(".docker.swarmkit.v1.TaskStatus.recorded_message_reason")
        .boxed(".swarm.v1.TaskSummary.recorded_error_reason")
        .boxed(".docker.swarmkit.v1.UpdateStatus.recorded_reason")
        .boxed(".swarm.v1.StartRunRequest.options")
        .boxed(".swarm.v1.ChangeRequest.change.command")
        .boxed(".swarm.v1.ChangeRequest.change.deployment")
        .boxed(".swarm.v1.CompareFolderRequest.rules")
        .boxed(".swarm.v1.ExecOutput.output.original")
        .boxed(".swarm.v1.ExecOutput.output.vitals")
        .boxed(".swarm.v1.FolderComparison.merge")
        .boxed(".swarm.v1.GetStackResponse.data")
        .boxed(".swarm.v1.LocalVolume.project_path")
        .boxed(".swarm.v1.MarkCopyRequest.accepted_path")
        .boxed(".swarm.v1.ProjectFacts.data")
        .boxed(".swarm.v1.StableSpec.workload")
        .boxed(".swarm.v1.VolumeTransfer.original")
        .boxed(".swarm.v1.VolumeTransfer.snapshot")
        .boxed(".swarm.v1.VolumeTransfer.source")
}
