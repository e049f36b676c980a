//! The migration of a store that release 0.6 has written, in virtual time. The only member of raft is `m`, unless a test names others.

use std::{future::ready, sync::Arc};

use actors_placement::project_specs::with_facts;
use actors_runtime::{
    environment::testing::environment,
    supervision::{ActorRegistry, RestartBudget, Tree},
};
use actors_state::{
    reconciler::ControlLoop,
    store::{
        CHANGES_PER_TRANSACTION, TRANSACTION_BYTES_MAX, Transaction,
        testing::{self, add_manager},
    },
};
use futures_util::future::LocalBoxFuture;
use protocol::{
    objects::{Cluster, Node, Service},
    release::Release,
    swarm::{MountPlace, ProjectData, ProjectRecord},
    wire::{self, task_spec::Runtime},
};
use tokio::{task::LocalSet, time::sleep};

use super::*;

const COMMIT_TIME: Duration = Duration::from_secs(1);
const BUDGET: RestartBudget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };

const PROJECTS: [&str; 2] = ["blog", "shop"];

struct FixedMembers(&'static [&'static str]);

impl RaftMembers for FixedMembers {
    fn node_ids(&self) -> LocalBoxFuture<'static, Option<Vec<NodeId>>> {
        Box::pin(ready(Some(self.0.iter().map(|id| NodeId::from(*id)).collect())))
    }
}

/// Starts the loop on a store. Returns that store, and the store after each committed write.
fn migrate(start: &View, members: &'static [&'static str]) -> Vec<View> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();

    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let tree = Tree::root("test", BUDGET, ActorRegistry::default(), |lost| panic!("{lost}"));
        let store = testing::start_slow(&tree, start.clone(), COMMIT_TIME);
        testing::wait_for_leader(&store).await;
        ControlLoop::start(&tree, &store, &environment(), move |_| {
            Migrator::new(FixedMembers(members))
        });

        let mut views = vec![store.view()];
        for _ in 0..40 {
            sleep(COMMIT_TIME / 2).await;
            views.push(store.view());
        }
        tree.stop().await;

        views.dedup_by_key(|view| view.index());
        views
    })
}

fn migrated(start: &View, members: &'static [&'static str]) -> View {
    migrate(start, members).pop().expect("the start is listed")
}

fn record_of(project: &str) -> ProjectRecord {
    let path = format!("/srv/{project}/pg");
    let place = MountPlace { id: "./pg".into(), node_id: "m".into(), path, ..Default::default() };

    ProjectRecord {
        places: [("./pg".into(), place)].into(),
        homes: [(format!("{project}_0"), "m".into())].into(),
        folder: format!("/srv/{project}"),
        data: Some(ProjectData { is_protected: true, ..Default::default() }),
        ..Default::default()
    }
}

/// Returns the spec of a pinned service that mounts `./pg`.
fn spec_of(project: &str, name: &str, image: &str) -> wire::ServiceSpec {
    let labels = [("com.docker.stack.namespace", project), ("swarm.stack.compose", "true")];
    let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let source = format!("/srv/{project}/pg");
    let mounts = vec![wire::Mount { source, target: "/pg".into(), ..Default::default() }];
    let container = wire::ContainerSpec { image: image.into(), mounts, ..Default::default() };
    let constraints = vec!["node.id==m".into()];

    wire::ServiceSpec {
        annotations: Some(wire::Annotations { name: name.into(), labels, ..Default::default() }),
        task: Some(wire::TaskSpec {
            runtime: Some(Runtime::Container(container)),
            placement: Some(wire::Placement { constraints, ..Default::default() }),
            ..Default::default()
        }),
        ..Default::default()
    }
}

fn add_service(tx: &mut Transaction, project: &str, name: &str, image: &str) {
    let service = wire::Service {
        id: name.into(),
        spec: Some(spec_of(project, name, image)),
        spec_version: Some(wire::Version { index: 7 }),
        previous_spec: Some(spec_of(project, name, "db:1")),
        previous_spec_version: Some(wire::Version { index: 3 }),
        ..Default::default()
    };
    tx.create(Service::from(service)).unwrap();
}

/// Returns a cluster whose manager `m` is upgraded, and whose manager `old` is not.
fn mixed_cluster(services_per_project: usize) -> Transaction {
    let annotations = Some(wire::Annotations { name: "default".into(), ..Default::default() });
    let spec = Some(wire::ClusterSpec { annotations, ..Default::default() });

    let mut tx = Transaction::begin(&View::default());
    tx.create(Cluster::from(wire::Cluster { id: "c".into(), spec, ..Default::default() })).unwrap();
    add_manager(&mut tx, "m", &Release::own().to_string());
    add_manager(&mut tx, "old", "0.6.0");

    for project in PROJECTS {
        tx.put_project(project, &record_of(project)).unwrap();
        for number in 0..services_per_project {
            add_service(&mut tx, project, &format!("{project}_{number}"), "db:2");
        }
    }
    tx
}

fn committed(tx: Transaction) -> View {
    tx.seal(1, Default::default()).view
}

/// Returns all services without the versions and times of their last write.
fn services_of(view: &View) -> Vec<Service> {
    let without_meta = |service: &Service| Service { meta: Default::default(), ..service.clone() };
    view.services().map(|service| without_meta(service)).collect()
}

#[track_caller]
fn assert_complete(view: &View) {
    assert_eq!(Phase::of(view), Phase::Services);
    assert!(view.services().all(|service| with_facts(view, service).is_none()));

    for project in PROJECTS {
        assert_eq!(view.state::<ProjectRecord>(project), Some(record_of(project)));
    }
}

#[test]
fn migration_continues_after_a_power_cut_at_each_write() {
    let start = committed(mixed_cluster(CHANGES_PER_TRANSACTION / 2 + 1));
    let views = migrate(&start, &["m"]);
    assert_eq!(views.len(), 6, "the start, the marker, two records, and two batches of services");

    for survivor in &views {
        // At any moment, readers find the same records.
        assert!(survivor.projects().eq(start.projects()));

        let end = migrated(survivor, &["m"]);

        assert_complete(&end);
        assert_eq!(services_of(&end), services_of(&views[5]));
    }
}

#[test]
fn migration_changes_nothing_of_a_service_but_its_facts() {
    let start = committed(mixed_cluster(2));

    let mut services = services_of(&migrated(&start, &["m"]));

    for service in &mut services {
        for spec in [&mut service.spec].into_iter().chain(&mut service.previous_spec) {
            assert!(Arc::make_mut(spec).compose.take().is_some());
        }
    }
    assert_eq!(services, services_of(&start));
}

#[test]
fn member_that_is_older_or_has_not_reported_delays_the_migration() {
    let mut tx = mixed_cluster(1);
    tx.create(Node::from(wire::Node { id: "silent".into(), ..Default::default() })).unwrap();
    let start = committed(tx);

    assert_eq!(migrate(&start, &["m", "old"]).len(), 1);
    assert_eq!(migrate(&start, &["m", "silent"]).len(), 1);
}

#[test]
fn dead_manager_of_a_restored_backup_delays_nothing() {
    let start = committed(mixed_cluster(1));
    assert!(!start.is_upgraded());

    let end = migrated(&start, &["m"]);

    assert_eq!(end.check_upgraded(), Ok(()));
    assert_complete(&end);
}

#[test]
fn service_without_room_for_its_facts_stays_and_blocks_no_other() {
    let mut tx = mixed_cluster(1);
    add_service(&mut tx, "blog", "blog_large", &"x".repeat(TRANSACTION_BYTES_MAX - 1024));
    let start = committed(tx);

    let end = migrated(&start, &["m"]);

    assert!(end.service_named("blog_large") == start.service_named("blog_large"));
    assert!(end.service_named("shop_0").unwrap().spec.compose.is_some());
}
