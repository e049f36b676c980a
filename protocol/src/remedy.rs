//! The commands that errors, findings and problems advise, with the names of a user's objects filled in. Only for our own programs.
//!
//! A text never builds such a command itself. Here each name is quoted for the shell, and a test parses each command with the
//! real command line. A word in capitals, such as `NODE`, is one that the user has to choose.

use std::fmt::{self, Display};

use shlex::Quoter;

/// A line for a shell. In a text it stands between backticks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemedyCommand(String);

impl Display for RemedyCommand {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "`{}`", self.0)
    }
}

/// Returns a value as one word for a shell.
fn shell_word(value: impl Display) -> String {
    let text = value.to_string();
    let quoted = Quoter::new().allow_nul(true).quote(&text);

    quoted.expect("only NUL can be refused").into_owned()
}

/// Defines a function for each command, and the list of all for the test.
macro_rules! commands {
    ($($name:ident($($argument:ident),+) = $template:literal;)+) => {
        $(
            #[doc = concat!("`", $template, "`")]
            pub fn $name($($argument: impl Display),+) -> RemedyCommand {
                RemedyCommand(format!($template, $($argument = shell_word($argument)),+))
            }
        )+

        /// Returns the line of every command, with one value for all its arguments.
        pub fn all_lines(value: &str) -> Vec<String> {
            vec![$(format!($template, $($argument = shell_word(value)),+)),+]
        }
    };
}

commands! {
    // Volumes.
    use_volume(volume, node) = "swarmctl volume use {volume} --node {node}";
    use_volume_instead_of(volume, node, from) = "swarmctl volume use {volume} --node {node} --from {from}";
    release_volume(volume) = "swarmctl volume release {volume}";
    release_volume_on(volume, node) = "swarmctl volume release {volume} --node {node}";
    remove_volume_on(volume, node) = "swarmctl volume rm {volume} --node {node}";
    move_volume(volume, from, to) = "swarmctl volume move {volume} --from {from} --to {to}";
    move_volume_anywhere(volume) = "swarmctl volume move {volume} --to NODE";
    cancel_move(volume) = "swarmctl volume move {volume} --cancel";
    list_volumes_on(node) = "swarmctl volume ls --node {node}";
    inspect_volume(volume) = "swarmctl volume inspect {volume}";
    export_volume(volume) = "swarmctl volume export {volume} --output FILE";
    export_volume_on(volume, node) = "swarmctl volume export {volume} --node {node} --output FILE";
    import_volume_anywhere(volume) = "swarmctl volume import {volume} --node NODE --input FILE";
    import_over_volume_anywhere(volume) =
        "swarmctl volume import {volume} --node NODE --input FILE --replace";
    import_volume(volume, node) = "swarmctl volume import {volume} --node {node} --input FILE";
    import_over_volume(volume, node) = "swarmctl volume import {volume} --node {node} --input FILE --replace";
    copy_volume(source, target) =
        "swarmctl volume export {source} --stop | swarmctl volume import {target} --replace";
    restore_volume(volume) = "swarmctl volume restore --passphrase-file PATH BACKUP {volume}";
    restore_over_volume(volume) = "swarmctl volume restore --passphrase-file PATH BACKUP {volume} --replace";
    restore_over_volume_from(volume, node) =
        "swarmctl volume restore --passphrase-file PATH BACKUP {volume} --replace --from {node}";
    restore_volumes(passphrase_file, backup) =
        "swarmctl volume restore --passphrase-file {passphrase_file} {backup}";

    // Nodes.
    activate_node(node) = "swarmctl node activate {node}";
    demote_node(node) = "swarmctl node demote {node}";
    drain_node(node) = "swarmctl node drain {node} --move-volumes";
    inspect_node(node) = "swarmctl node inspect {node}";
    remove_node(node) = "swarmctl node rm {node}";
    remove_node_by_force(node) = "swarmctl node rm --force {node}";
    replace_node(node) = "swarmctl node replace {node}";

    // Services and tasks.
    explain_service(service) = "swarmctl service explain {service}";
    inspect_service(service) = "swarmctl service inspect {service}";
    service_history(service) = "swarmctl service history {service}";
    service_logs(service) = "swarmctl service logs {service}";
    promote_service(service) = "swarmctl service promote {service}";
    roll_back_service(service) = "swarmctl service rollback {service}";
    remove_service(service) = "swarmctl service rm {service}";
    scale_service(service, replicas) = "swarmctl service scale {service}={replicas}";
    replace_tasks(service) = "swarmctl service update --force {service}";
    replace_tasks_and_wait(service) = "swarmctl service update {service} --force --wait";
    make_singleton(service) = "swarmctl service update {service} --singleton --update-order stop-first --rollback-order stop-first";
    run_job(service) = "swarmctl service run {service}";
    stop_run(service) = "swarmctl service stop-run {service}";
    pause_schedule(service) = "swarmctl service update {service} --schedule-paused";
    remove_task(task) = "swarmctl task rm {task}";

    // Stacks.
    stack_history(stack) = "swarmctl stack history {stack}";
    inspect_stack(stack) = "swarmctl stack inspect {stack}";
    stack_tasks(stack) = "swarmctl stack ps {stack}";
    remove_stack(stack) = "swarmctl stack rm {stack}";
    roll_back_stack(stack) = "swarmctl stack rollback {stack}";

    // Projects. Without -p, these run in the project's folder.
    project_down(project) = "swarmctl -p {project} down";
    project_tasks(project) = "swarmctl -p {project} ps";
    up(service) = "swarmctl up {service}";
    up_with_overwrite(path) = "swarmctl up --overwrite {path}";
    up_leaving_data(service) = "swarmctl up --leave-data {service}";
    down(service) = "swarmctl down {service}";
    restart(service) = "swarmctl restart {service}";
    logs(service) = "swarmctl logs {service}";
    tasks(service) = "swarmctl ps {service}";
    all_tasks(service) = "swarmctl ps --all {service}";

    // Other objects of the cluster.
    create_secret(name) = "swarmctl secret create {name}";
    create_config(name) = "swarmctl config create {name}";
    create_network(name) = "swarmctl network create --name {name}";
    share_volume(name, project) = "swarmctl volume share {name} {project}";
    share_secret(name, project) = "swarmctl secret share {name} {project}";
    share_image(name) = "swarmctl image share {name} PROJECT";
    renew_certificate(host) = "swarmctl http renew {host}";
    list_objects(kind) = "swarmctl {kind} ls";
    take_over_backups_in(context) = "swarmctl --context {context} backup take-over";
    print_unlock_key_in(context) = "swarmctl --context {context} cluster unlock-key";
    list_operators_in(context) = "swarmctl --context {context} cluster operator ls";
    use_context(name) = "swarmctl context use {name}";

    // State directories, on their machine.
    inspect_state(folder) = "swarmd inspect {folder}";
    repair_log(folder) = "swarmd repair --state-dir {folder}";
    repair_log_without_others(folder) = "swarmd repair --state-dir {folder} --others-are-lost";
    delete_folder(folder) = "rm -r {folder}";

    // The Docker engine of a node.
    docker_stop(container) = "docker stop {container}";
    docker_rename_to_old(container) = "docker rename {container} {container}-old";
    docker_tag_again(image) = "docker tag {image} {image}";
    docker_save_folder(container, path) = "docker cp {container}:{path}/. - >data.tar";
    docker_create_network(network) = "docker network create {network}";
    docker_create_volume(volume) = "docker volume create {volume}";
    docker_remove_volume(volume) = "docker volume rm {volume}";
}

/// As [`remove_volume_on`], for several volumes.
pub fn remove_volumes_on(volumes: &[String], node: impl Display) -> RemedyCommand {
    let names = Vec::from_iter(volumes.iter().map(shell_word)).join(" ");

    RemedyCommand(format!("swarmctl volume rm {names} --node {}", shell_word(node)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_stays_one_word_for_a_shell() {
        let command = use_volume("data", "w1; reboot");

        assert_eq!(command.to_string(), "`swarmctl volume use data --node 'w1; reboot'`");
    }
}
