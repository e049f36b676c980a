//! Which restrictions a deployment obeys, refuses and postpones.

use super::*;

/// The objects of the stack `demo`.
#[derive(Default)]
struct TestCluster {
    networks: BTreeMap<String, Network>,
    services: BTreeMap<String, Service>,
    record: Option<StackRestrictions>,
}

impl TestCluster {
    fn with(wanted: Stack) -> Self {
        let mut cluster = Self::default();
        cluster.deploy(wanted).unwrap();
        cluster
    }

    /// Returns a cluster to which a client that keeps no record has deployed a stack.
    fn from_earlier_release(deployed: Stack) -> Self {
        Self { record: None, ..Self::with(deployed) }
    }

    /// Returns the names of the services that are written, or the refusal.
    fn deploy(&mut self, wanted: Stack) -> Result<Vec<String>, String> {
        let snapshot = StackSnapshot {
            networks: self.networks.clone(),
            services: self.services.clone(),
            restrictions: self.record.clone(),
            ..Default::default()
        };
        let leader = ClusterFacts { running: self.services.clone(), ..Default::default() };

        let planned = StackPlan::new(wanted, snapshot, Orphans::Kept);
        let mut plan = planned.map_err(|refusal| refusal.to_string())?;
        let request = DeployStackRequest {
            services: plan.messages(),
            restrictions: Some(plan.restrictions.clone()),
            ..Default::default()
        };
        Plan::of_deployment(request, &leader)?;

        for Declared { value, .. } in plan.networks.clone() {
            let name = name_in(value.annotations.as_ref()).to_owned();
            let id = format!("id-of-{name}");
            plan.references.add_network(name.clone(), id.clone());
            self.networks.insert(name, Network { id, spec: Some(value), ..Default::default() });
        }
        for spec in plan.messages().into_iter().filter_map(|service| service.spec) {
            let name = spec.name().to_owned();
            self.services.insert(name, Service { spec: Some(spec), ..Default::default() });
        }
        self.record = Some(plan.restrictions.clone());

        let written = plan.services.iter().filter(|service| service.spec.is_some());
        Ok(written.map(|service| service.name().to_owned()).collect())
    }

    fn options(&self) -> &[String] {
        &self.services["demo_a"].spec.as_ref().unwrap().container().unwrap().options
    }

    fn postponed(&self) -> Vec<&str> {
        let record = self.record.as_ref().unwrap();
        let entries = record.services.values().chain(record.networks.values());
        entries.flat_map(|entry| &entry.postponed).map(String::as_str).collect()
    }
}

fn file(keys: &str) -> String {
    format!("services: {{a: {{image: x, {keys}}}}}")
}

fn with_network(keys: &str) -> String {
    format!("{}\nnetworks: {{default: {{{keys}}}}}", file(""))
}

#[track_caller]
fn assert_refused(cluster: &mut TestCluster, wanted: Stack, reason: &str) {
    let refusal = cluster.deploy(wanted).unwrap_err();
    assert!(refusal.contains(reason), "{refusal}");
}

#[test]
fn stack_obeys_restrictions_through_container_options() {
    for (keys, option) in [
        ("ports: ['127.0.0.1:8080:80']", "port-address=8080:80/tcp=127.0.0.1"),
        ("ports: [{target: 1, host_ip: '::1'}]", "port-address=0:1/tcp=::1"),
        ("network_mode: none", "network=none"),
        ("security_opt: [apparmor=mine, systempaths=unconfined]", "security-opt=apparmor=mine"),
        ("runtime: runsc", "runtime=runsc"),
        ("cpuset: '0'", "cpuset-cpus=0"),
        ("cpu_quota: 5000", "cpu-quota=5000"),
        ("cgroup_parent: small.slice", "cgroup-parent=small.slice"),
        ("storage_opt: {size: 1G}", "storage-opt=size=1G"),
        ("ipc: none", "ipc=none"),
    ] {
        assert_eq!(TestCluster::with(stack(&file(keys))).options(), [option]);
    }
}

#[test]
fn stack_still_ignores_what_grants_access() {
    let keys = "ipc: host, runtime: nvidia, privileged: true, ports: ['80:80', '127.0.0.1:80:80']";

    assert!(TestCluster::with(stack(&file(keys))).options().is_empty());
}

#[test]
fn stack_without_attachments_gets_no_network() {
    assert!(TestCluster::with(stack(&file("network_mode: none"))).networks.is_empty());
}

#[test]
fn restriction_that_no_spec_can_obey_is_refused() {
    let process = "services: {a: {image: host, command: x, ";
    for (text, reason) in [
        (file("blkio_config: {device_read_bps: []}"), "cannot limit the rate"),
        (file("volumes: ['/a:/a:readonly']"), "write `ro`"),
        (file("network_mode: host, ports: ['127.0.0.1:1:1']"), "selects its own addresses"),
        (format!("{process}network_mode: none}}}}"), "cannot be isolated"),
        (format!("{process}networks: [n]}}}}\nnetworks: {{n: {{internal: true}}}}"), "isolated"),
    ] {
        assert_refused(&mut TestCluster::default(), stack(&text), reason);
        assert_refused(&mut TestCluster::default(), project(&text), reason);
    }
}

#[test]
fn restriction_that_a_stack_cannot_obey_is_refused() {
    for (text, reason) in [
        (file("network_mode: 'service:vpn'"), "cannot share a network"),
        (file("network_mode: none, ports: [80]"), "has no `networks` and no `ports`"),
        (file("ports: ['localhost:80:80']"), "must be an IP address"),
        (with_network("driver_opts: {com.docker.network.bridge.enable_icc: 'false'}"), "only a"),
    ] {
        assert_refused(&mut TestCluster::default(), stack(&text), reason);
    }
}

#[test]
fn restriction_that_was_ignored_applies_from_the_next_change() {
    let mut cluster = TestCluster::from_earlier_release(stack(&file("ports: ['5432:80']")));
    let limited = |keys: &str| stack(&file(&format!("ports: ['127.0.0.1:5432:80'], {keys}")));

    for _ in 0..2 {
        assert_eq!(cluster.deploy(limited("")), Ok(Vec::new()));
        assert_eq!(cluster.postponed(), ["127.0.0.1:5432:80"]);
    }

    cluster.deploy(limited("user: other")).unwrap();
    assert_eq!(cluster.options().len(), 1);
    assert!(cluster.postponed().is_empty());
}

#[test]
fn restriction_that_is_added_to_an_examined_service_applies_at_once() {
    let mut cluster = TestCluster::from_earlier_release(stack(&file("")));
    cluster.deploy(stack(&file(""))).unwrap();

    cluster.deploy(stack(&file("network_mode: none"))).unwrap();

    assert_eq!(cluster.options(), ["network=none"]);
}

#[test]
fn service_that_a_deployment_leaves_out_stays_unexamined() {
    let mut cluster = TestCluster::from_earlier_release(stack(&file("")));
    cluster.deploy(stack("services: {b: {image: x}}")).unwrap();

    assert_eq!(cluster.deploy(stack(&file("network_mode: none"))), Ok(Vec::new()));
}

#[test]
fn ignored_restriction_that_cannot_be_obeyed_stops_no_later_change() {
    let mut cluster = TestCluster::from_earlier_release(stack(&file("")));
    let shared = |keys: &str| stack(&file(&format!("network_mode: 'service:b', {keys}")));

    for keys in ["user: one", "user: other, cpuset: '0'"] {
        assert_eq!(cluster.deploy(shared(keys)), Ok(vec!["demo_a".to_owned()]));
        assert_eq!(cluster.postponed(), ["network_mode: service:b"]);
    }
    assert_eq!(cluster.options(), ["cpuset-cpus=0"]);

    assert_refused(&mut cluster, shared("volumes: ['/a:/a:noexec']"), "cannot have the option");
}

#[test]
fn other_settings_of_a_deployed_network_are_refused() {
    for (keys, reason) in [
        ("internal: true", "without `internal: true`"),
        ("ipam: {config: [subnet: 10.9.0.0/24]}", "without `subnet: 10.9.0.0/24`"),
        ("driver_opts: {encrypted: 'true'}", "give it `name: demo_default-2`"),
        ("driver: macvlan", "swarmctl -p demo down"),
    ] {
        let mut cluster = TestCluster::with(project(&with_network("")));
        assert_refused(&mut cluster, project(&with_network(keys)), reason);
    }
}

#[test]
fn network_may_differ_in_what_has_no_effect_or_is_left_open() {
    let subnet = "ipam: {config: [subnet: 10.9.0.0/24]}";
    let mut cluster = TestCluster::with(project(&with_network(subnet)));
    let fixed = file("networks: {default: {ipv4_address: 10.9.0.2}}");

    cluster.deploy(project(&with_network("labels: {a: b}"))).unwrap();
    cluster.deploy(project(&format!("{fixed}\nnetworks: {{default: {{{subnet}}}}}"))).unwrap();
}

#[test]
fn network_that_has_differed_all_along_passes_until_it_changes_again() {
    let mut cluster = TestCluster::from_earlier_release(stack(&with_network("")));
    let internal = with_network("internal: true");

    cluster.deploy(stack(&internal)).unwrap();
    cluster.deploy(stack(&internal.replace("image: x", "image: y"))).unwrap();
    assert_eq!(cluster.postponed(), ["internal: true"]);

    let changed = stack(&with_network("internal: true, attachable: true"));
    assert_refused(&mut cluster, changed, "attachable: true");
}

#[test]
fn external_network_must_be_internal_if_the_files_say_so() {
    let mut cluster = TestCluster::with(stack(&with_network("name: shared")));

    let external = stack(&with_network("name: shared, external: true, internal: true"));
    assert_refused(&mut cluster, external, "shared is not internal");
}

#[test]
fn new_port_of_a_database_needs_an_address() {
    for port in ["'5432:5432'", "'15432:5432'", "5432", "{target: 6379, mode: host}"] {
        let text = file(&format!("ports: [{port}]"));
        assert_refused(&mut TestCluster::default(), stack(&text), "--accept database-port");
        assert_refused(&mut TestCluster::default(), project(&text), "--accept database-port");
    }

    for port in ["0.0.0.0:5432:5432", "[::]:5432:5432", "127.0.0.1:5432:5432", "5432:5432/udp"] {
        let text = file(&format!("ports: ['{port}']"));
        TestCluster::with(stack(&text));
        TestCluster::with(project(&text));
    }
}

#[test]
fn port_of_a_database_that_is_open_already_needs_no_address() {
    let mut cluster = TestCluster::with(stack(&file("ports: ['0.0.0.0:5432:5432']")));

    cluster.deploy(stack("services: {renamed: {image: x, ports: ['5432:5432']}}")).unwrap();
    cluster.deploy(stack(&file("ports: ['15432:5432'], user: other"))).unwrap();

    let second = stack("services: {second: {image: x, ports: ['5433:5432']}}");
    assert_refused(&mut cluster, second, "demo_second: publishes port 5432");
}

#[test]
fn port_of_a_database_does_not_lose_its_address_unnoticed() {
    let mut cluster = TestCluster::with(stack(&file("ports: ['127.0.0.1:5432:5432']")));

    assert_refused(&mut cluster, stack(&file("ports: ['5432:5432']")), "0.0.0.0:5432:5432");
}
