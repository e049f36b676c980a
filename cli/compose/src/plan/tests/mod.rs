//! Plans for the stack `demo`.

mod restrictions;

use std::path::Path;

use project_plan::revision::Plan;
use protocol::{
    swarm::{DeployStackRequest, ProjectFacts, ReplaceCause},
    wire::{IpamConfig, IpamOptions, privileges::credential_spec::Source},
};
use rollout::{payload::versions, plan::ClusterFacts};

use super::{networks::check_subnets, *};
use crate::{Options, convert, load, load_as_compose};

fn read_as(text: &str, is_project: bool) -> Stack {
    let read = |path: &Path| Ok(if path.ends_with("a.yml") { text.into() } else { Vec::new() });
    let options = Options { files: vec!["a.yml".into()], ..Options::default() };
    let loaded = if is_project {
        load_as_compose(&options, Some("demo"), &read)
    } else {
        load(&options, &read)
    };
    convert(loaded.unwrap(), "demo").unwrap()
}

fn stack(text: &str) -> Stack {
    read_as(text, false)
}

fn project(text: &str) -> Stack {
    read_as(text, true)
}

/// The spec of a service with these keys.
fn spec(keys: &str) -> ServiceSpec {
    stack(&format!("services: {{a: {{{keys}}}}}\nconfigs: {{c: {{content: x}}}}"))
        .services
        .remove(0)
        .spec
}

/// A cluster that runs the services of a stack.
fn running(stack: Stack) -> StackSnapshot {
    let deployed = |service: StackService| {
        (service.spec.name().to_owned(), Service { spec: Some(service.spec), ..Default::default() })
    };
    StackSnapshot {
        services: stack.services.into_iter().map(deployed).collect(),
        ..Default::default()
    }
}

/// Returns the names of the services to which the leader gives new tasks.
fn replaced(wanted: Stack, cluster: StackSnapshot) -> Vec<String> {
    let leader = ClusterFacts { running: cluster.services.clone(), ..Default::default() };

    let services = leader.running.keys().map(|name| (name.clone(), Default::default())).collect();
    let request = DeployStackRequest {
        services: StackPlan::new(wanted, cluster, Orphans::Kept).unwrap().messages(),
        facts: Some(ProjectFacts { services, ..Default::default() }),
        ..Default::default()
    };

    let steps = Plan::of_deployment(request, &leader).unwrap().steps(&leader.running).into_iter();
    steps.filter(|step| step.cause() != ReplaceCause::NoReplacement).map(|step| step.name).collect()
}

#[test]
fn references_get_the_ids_of_objects_that_exist() {
    let wanted = spec("image: x, configs: [c], credential_spec: {config: c}");
    let mut references = StackReferences::default();
    references.networks.insert("demo_default".to_owned(), "n1".to_owned());
    let mut resolve = |id: &str| {
        let version = PayloadVersion { id: id.to_owned(), name: "demo_c.2".to_owned() };
        references.add(PayloadKind::Config, "demo_c", version);
        let mut spec = references.resolve(&wanted);
        assert_eq!(spec.task.as_ref().unwrap().networks[0].target, "n1");
        remove_unresolved(&mut spec);
        let container = spec.container_mut().unwrap().clone();
        let configs =
            container.configs.iter().map(|one| format!("{} {}", one.config_id, one.config_name));
        (
            configs.collect::<Vec<_>>(),
            container.privileges.unwrap().credential_spec.and_then(|one| one.source),
        )
    };
    assert_eq!(resolve(""), (Vec::new(), None));
    assert_eq!(
        resolve("c2"),
        (vec!["c2 demo_c.2".to_owned(); 2], Some(Source::Config("c2".to_owned())))
    );
}

#[test]
fn subnet_of_an_existing_network_is_refused() {
    let stack = stack(
        "services: {a: {image: x}}\nnetworks: {default: {ipam: {config: [{subnet: 10.9.1.0/24}]}}}",
    );
    let check = |subnet: &str| {
        let configs = vec![IpamConfig { subnet: subnet.to_owned(), ..IpamConfig::default() }];
        let ipam = Some(IpamOptions { configs, driver: None });
        let present = BTreeMap::from([("n".to_owned(), Network { ipam, ..Network::default() })]);
        check_subnets(&stack.networks[0], &present).is_ok()
    };
    assert!(!check("10.9.0.0/16") && !check("10.9.1.128/25") && check("10.9.2.0/24"));
}

#[test]
fn service_of_an_inactive_profile_is_not_pruned() {
    let pruned = |text| {
        let cluster = running(stack("services: {a: {image: x}}"));
        StackPlan::new(stack(text), cluster, Orphans::Pruned).unwrap().pruned.len()
    };

    assert_eq!(pruned("services: {a: {image: x, profiles: [debug]}}"), 0);
    assert_eq!(pruned("services: {b: {image: x}}"), 1);
}

#[test]
fn secret_with_the_name_of_another_one_or_of_its_version_is_refused() {
    let with_secret =
        |keys: &str| stack(&format!("services: {{}}\nsecrets: {{s: {{content: x, {keys}}}}}"));
    let is_refused_beside = |keys: &str| {
        let spec = Some(with_secret(keys).secrets.own.remove(0).value);
        let secrets = PresentPayloads {
            objects: vec![Secret { spec, ..Default::default() }],
            ..Default::default()
        };
        let cluster = StackSnapshot { secrets, ..Default::default() };
        StackPlan::new(with_secret("name: k.2"), cluster, Orphans::Kept).is_err()
    };

    assert!(is_refused_beside("name: K.2"));
    assert!(is_refused_beside(&format!("name: k.2, labels: {{{}: k}}", versions::SHARED_NAME)));
    assert!(!is_refused_beside("name: k"));
    assert!(!is_refused_beside("name: k.2"));
}

#[test]
fn service_gets_new_tasks_with_the_one_whose_network_it_shares() {
    let with_vpn = |image: &str| {
        project(&format!(
            "services: {{app: {{image: a, network_mode: 'service:vpn'}}, vpn: {{image: {image}}}}}"
        ))
    };

    assert_eq!(replaced(with_vpn("old"), running(with_vpn("old"))), [""; 0]);
    assert_eq!(replaced(with_vpn("new"), running(with_vpn("old"))), ["demo_vpn", "demo_app"]);
}

#[test]
fn project_of_an_earlier_release_gets_the_labels_of_compose_only_with_a_change() {
    let with_image = |image: &str| {
        project(&format!(
            "services: {{a: {{image: {image}, container_name: aa, expose: [80], tmpfs: '/t:uid=1'}}}}"
        ))
    };
    let unlabelled = || {
        let mut stack = with_image("old");
        stack.services[0]
            .spec
            .container_mut()
            .unwrap()
            .remove_compose_labels_except(&BTreeMap::new());
        running(stack)
    };

    assert_eq!(replaced(with_image("old"), unlabelled()), [""; 0]);

    let changed =
        StackPlan::new(with_image("new"), unlabelled(), Orphans::Kept).unwrap().messages();
    assert!(changed[0].spec.as_ref().unwrap().container().unwrap().is_labelled_as_compose());
}
