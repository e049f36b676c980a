//! What an operator with the role `viewer` reads of a project.

use super::project_machine::Machine;
use crate::{daemon::eventually, operators::Context, volume_data::assert_has};

const PASSWORD: &str = "hunter2";

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn viewer_reads_that_a_hook_has_failed_but_not_its_output() {
    let machine = Machine::start();
    Context::create(&machine.manager, machine.folder.path(), "viewer", "");
    let fails_once = "test -e /ran || { echo >/ran; echo password $$PASSWORD; exit 1; }";
    machine.write_services(&format!(
        "web: {{<<: *quick, command: sleep 1000, restart: always, \
         environment: [PASSWORD={PASSWORD}], post_start: [{{command: [sh, -c, '{fails_once}']}}]}}"
    ));
    // Whether one crash fails the command does not matter here.
    machine.try_run("up").ok();

    // Once the container is ready, only the record of its restarts has the error.
    let task_id = eventually("a container that is ready after its crash", || {
        let task_id = machine.try_run("ps --format {{.TaskID}} web")?.trim().to_owned();
        let task = machine.try_run(&format!("task inspect {task_id} --format json"))?;
        let has_output = task.contains(&format!("password {PASSWORD}"));
        if has_output && task.contains("RUNNING") && !task.contains("STARTING") {
            Ok(task_id)
        } else {
            Err(task)
        }
    });

    for (line, expected) in [
        (format!("task inspect {task_id} --format json"), "post_start[0] has failed"),
        ("task ls --format json".to_owned(), "post_start[0] has failed"),
        (format!("task explain {task_id} --format json"), &task_id),
        ("events --since 1h --format json".to_owned(), &task_id),
    ] {
        let output = machine.run_as("viewer", &line).expect("a viewer may read it");

        assert_has(&output, expected);
        assert!(!output.contains(PASSWORD), "{line}: {output}");
    }
}
