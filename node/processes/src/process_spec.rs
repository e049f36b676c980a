//! Translates the spec of a task into a process, without access to the machine.
//! `docs/internals/design/process-executor.md` lists the effect of each field.

use node_shim::ProcessSpec;
use node_task_inputs::values::{GRACE_PERIOD_MS, milliseconds};
use protocol::{
    template::{Context, expand_container},
    wire,
};

use super::{
    Config,
    cgroup_hierarchies::CgroupHierarchies,
    environment::environment,
    health_check::health_check,
    limits::TaskLimits,
    mounts::mounts,
    payloads::add_payloads,
    stop_signal,
    ulimits::ulimits,
    unsupported_spec::{UnsupportedSpec, refuse_unsupported},
};

/// Returns how to run a task on the described node.
pub(super) fn process_spec(
    task: &wire::Task,
    node: &wire::NodeDescription,
    hierarchies: &CgroupHierarchies,
    config: &Config,
) -> Result<ProcessSpec, UnsupportedSpec> {
    let spec = task.spec.as_ref().ok_or(UnsupportedSpec::Runtime)?;
    let Some(container) = spec.container() else {
        return Err(UnsupportedSpec::Runtime);
    };
    refuse_unsupported(task, container)?;
    let container = expand_container(container, &Context::of_task(task, node))?;
    let mut words = container.command.iter().chain(&container.args).cloned();
    let program =
        words.next().filter(|program| !program.is_empty()).ok_or(UnsupportedSpec::NoCommand)?;
    let mut process = ProcessSpec {
        task_id: task.id.clone(),
        program,
        arguments: words.collect(),
        environment: environment(task, &container),
        directory: if container.dir.is_empty() { "/".into() } else { container.dir.clone() },
        user: container.user.clone(),
        groups: container.groups.clone(),
        stop_signal: stop_signal::number(&container.stop_signal)
            .ok_or_else(|| UnsupportedSpec::StopSignal(container.stop_signal.clone()))?,
        grace_period_ms: container.stop_grace_period.as_ref().map_or(GRACE_PERIOD_MS, milliseconds),
        output_file_bytes_max: config.output_file_bytes_max,
        output_files_max: config.output_files_max,
        control_groups: TaskLimits::of(task).control_groups(&task.id, hierarchies),
        ulimits: ulimits(&container.ulimits, config.open_files.as_ref())?,
        health_check: container.healthcheck.as_ref().map_or(Ok(None), health_check)?,
        mounts: mounts(&container.mounts, &config.volume_folder)?,
        ..Default::default()
    };
    add_payloads(&mut process, task, &config.payload_folder)?;
    Ok(process)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use wire::task_spec::Runtime;

    use super::{super::environment::PATH, *};
    use node_shim::Ulimit;

    fn task(container: wire::ContainerSpec) -> wire::Task {
        let runtime = Some(Runtime::Container(container));
        let spec = Some(wire::TaskSpec { runtime, ..Default::default() });
        wire::Task { id: "task".into(), spec, ..Default::default() }
    }

    fn node() -> wire::NodeDescription {
        wire::NodeDescription { hostname: "host-1".into(), ..Default::default() }
    }

    fn texts(words: &[&str]) -> Vec<String> {
        words.iter().map(|word| (*word).to_owned()).collect()
    }

    fn sleep() -> wire::ContainerSpec {
        wire::ContainerSpec { command: texts(&["sleep"]), ..Default::default() }
    }

    fn read(container: wire::ContainerSpec) -> Result<ProcessSpec, UnsupportedSpec> {
        process_spec(
            &task(container),
            &node(),
            &CgroupHierarchies::default(),
            &Config::new("/nowhere".into()),
        )
    }

    #[test]
    fn command_and_args_become_one_line() {
        #[track_caller]
        fn check(command: &[&str], args: &[&str], expected: Option<(&str, &[&str])>) {
            let (command, args) = (texts(command), texts(args));
            let result = read(wire::ContainerSpec { command, args, ..Default::default() });
            match expected {
                None => assert_eq!(result, Err(UnsupportedSpec::NoCommand)),
                Some((program, arguments)) => {
                    let found = result.unwrap();
                    assert_eq!(
                        (found.program.as_str(), found.arguments),
                        (program, texts(arguments))
                    );
                }
            }
        }
        check(&["sleep"], &["5"], Some(("sleep", &["5"])));
        check(&["sh", "-c"], &["exit 3", "x"], Some(("sh", &["-c", "exit 3", "x"])));
        check(&["true"], &[], Some(("true", &[])));
        check(&[], &["sleep", "5"], Some(("sleep", &["5"])));
        check(&[], &[], None);
        check(&[""], &["sleep"], None);
    }

    #[test]
    fn defaults() {
        let found = read(sleep()).unwrap();
        assert_eq!(found.environment, [format!("PATH={PATH}"), "SWARM_TASK_ID=task".into()]);
        assert_eq!(found.directory, "/");
        assert_eq!((found.user.as_str(), found.groups.len()), ("", 0));
        assert_eq!(found.stop_signal, 15);
        assert_eq!(found.grace_period_ms, 10_000);
    }

    #[test]
    fn environment_is_set_by_the_spec() {
        let env = texts(&["A=1", "PATH=/opt", "B", "=x", "C=", "SWARM_TASK_ID=other"]);
        let found = read(wire::ContainerSpec { env, ..sleep() }).unwrap().environment;
        // The last of equal names counts, so a task cannot use the id of another one.
        let expected = ["A=1", "PATH=/opt", "C=", "SWARM_TASK_ID=other", "SWARM_TASK_ID=task"];
        assert_eq!(found, expected);
    }

    #[test]
    fn templates_are_expanded() {
        let env = texts(&["A={{.Node.Hostname}}/{{.Task.ID}}"]);
        let hostname = "h-{{.Node.Hostname}}".to_owned();
        let found = read(wire::ContainerSpec { env, hostname, ..sleep() }).unwrap().environment;
        assert_eq!(found[0], "A=host-1/task");
        assert!(found.contains(&"HOSTNAME=h-host-1".to_owned()), "{found:?}");
        let env = texts(&["HOSTNAME=mine"]);
        let hostname = "other".to_owned();
        let found = read(wire::ContainerSpec { env, hostname, ..sleep() }).unwrap().environment;
        assert!(!found.contains(&"HOSTNAME=other".to_owned()), "{found:?}");
        let env = texts(&["A={{.Service.Labels.gone}}"]);
        let refused = read(wire::ContainerSpec { env, ..sleep() }).unwrap_err().to_string();
        assert!(refused.starts_with("expanding env failed: expanding env \"A={{"), "{refused}");
    }

    #[test]
    fn unsupported_field_is_refused() {
        let refused = read(wire::ContainerSpec { tty: true, ..sleep() });
        assert_eq!(refused, Err(UnsupportedSpec::Unsupported("a terminal")));
    }

    #[test]
    fn other_runtimes_are_refused() {
        let mut task = task(sleep());
        task.spec.as_mut().unwrap().runtime = Some(Runtime::Attachment(Default::default()));
        let config = Config::new("/nowhere".into());
        assert_eq!(
            process_spec(&task, &node(), &CgroupHierarchies::default(), &config),
            Err(UnsupportedSpec::Runtime)
        );
        task.spec = None;
        assert_eq!(
            process_spec(&task, &node(), &CgroupHierarchies::default(), &config),
            Err(UnsupportedSpec::Runtime)
        );
    }

    #[test]
    fn task_gets_the_original_limit_of_open_files() {
        let usual = Ulimit { name: "nofile".into(), soft: 1024, hard: 4096 };
        let open_files = Some(usual.clone());
        let config = Config { open_files, ..Config::new("/nowhere".into()) };
        let read = |ulimits| {
            let task = task(wire::ContainerSpec { ulimits, ..sleep() });
            process_spec(&task, &node(), &CgroupHierarchies::default(), &config).unwrap().ulimits
        };
        assert_eq!(read(Vec::new()), [usual]);
        let own = wire::container_spec::Ulimit { name: "nofile".into(), soft: 7, hard: 8 };
        assert_eq!(read(vec![own]), [Ulimit { name: "nofile".into(), soft: 7, hard: 8 }]);
    }

    #[test]
    fn unknown_stop_signal_is_refused() {
        let read = |text: &str| read(wire::ContainerSpec { stop_signal: text.into(), ..sleep() });
        assert_eq!(read("INT").unwrap().stop_signal, 2);
        assert_eq!(read("SIGNOT"), Err(UnsupportedSpec::StopSignal("SIGNOT".into())));
    }

    #[test]
    fn grace_periods_in_milliseconds() {
        let cases = [
            (2, 700_000_000, 2_700),
            (0, 0, 0),
            (-5, 0, 0),
            (i64::MAX, 0, u64::MAX),
            (i64::MIN, -999_999_999, 0),
        ];
        for (seconds, nanos, expected) in cases {
            let period = prost_types::Duration { seconds, nanos };
            let container = wire::ContainerSpec { stop_grace_period: Some(period), ..sleep() };
            assert_eq!(read(container).unwrap().grace_period_ms, expected, "{seconds} {nanos}");
        }
    }

    proptest! {
        #[test]
        fn no_spec_panics(
            texts in any::<[String; 6]>(), numbers in any::<[i64; 3]>(), nanos: i32, retries: i32,
        ) {
            let [stop_signal, name, check, env, target, uid] = texts;
            let file = wire::FileTarget { name: target, uid, ..Default::default() };
            let secret = wire::SecretReference {
                target: Some(wire::secret_reference::Target::File(file)),
                ..Default::default()
            };
            let [soft, hard, seconds] = numbers;
            let period = Some(prost_types::Duration { seconds, nanos });
            let container = wire::ContainerSpec {
                stop_signal: if nanos % 2 == 0 { String::new() } else { stop_signal },
                ulimits: vec![wire::container_spec::Ulimit { name, soft, hard }],
                env: vec![format!("A={{{{{env}}}}}")],
                secrets: if retries % 2 == 0 { Vec::new() } else { vec![secret] },
                stop_grace_period: period,
                healthcheck: Some(wire::HealthConfig {
                    test: vec!["CMD-SHELL".into(), check],
                    interval: period,
                    retries,
                    ..Default::default()
                }),
                ..sleep()
            };
            if let Err(refused) = read(container) {
                prop_assert!(!refused.to_string().is_empty());
            }
        }
    }
}
