//! The leader has begun with a store that has the project `shop` and volumes. The node `other` is down.

use actors_agent::agent::traits::TaskDatabase;
use actors_state::store::CHANGES_PER_TRANSACTION;
use protocol::swarm::{DataUse, ProjectData, RestoredFolders, VolumeRecord};

use super::*;

/// An index that the store of these tests never reaches.
const LOST_INDEX: u64 = 1_000;

fn with_data() -> View {
    let data = ProjectData { uses: vec![DataUse::default()], ..Default::default() };
    let mut view = after(&two_nodes(), |tx| tx.put_project_data("shop", Some(&data)).unwrap());

    for number in 0..=CHANGES_PER_TRANSACTION {
        let name = format!("data{number}");
        view = after(&view, |tx| tx.put_state(&name, &VolumeRecord::default()).unwrap());
    }
    view
}

async fn register_with_index(rig: &Rig, node: &str, seen_log_index: u64) {
    let request = wire::SessionRequest { seen_log_index, ..Default::default() };
    let opened = OpenSession { node: node.into(), addr: None, request };

    rig.dispatcher.send(opened).await.expect("alive").expect("registered");
}

fn survey(view: &View) -> Option<RestoredFolders> {
    view.project_data("shop")?.restored_folders
}

#[test]
fn all_data_is_marked_before_a_node_with_a_later_index_registers() {
    run(with_data(), async |rig| {
        register_with_index(&rig, "n", LOST_INDEX).await;

        let view = rig.store.view();
        assert!(view.is_after_restore());
        assert!(survey(&view).is_some_and(|survey| survey.is_waiting));
        assert!(view.project_data("shop").unwrap().complete_until_unix_nanos.is_some());
        assert!(view.all_states::<VolumeRecord>().all(|volume| volume.is_restored));
    });
}

#[test]
fn index_from_an_earlier_leader_or_from_this_one_marks_nothing() {
    let view = with_data();
    let first_index = view.index();

    run(view, async |rig| {
        register_with_index(&rig, "n", first_index).await;
        register_with_index(&rig, "n", rig.store.view().index()).await;

        assert!(!rig.store.view().is_after_restore());
    });
}

#[test]
fn node_that_was_down_is_asked_without_holding_all_tasks() {
    run(with_data(), async |rig| {
        register_with_index(&rig, "other", LOST_INDEX).await;

        let view = rig.store.view();
        let survey = survey(&view).expect("the node is asked");
        assert!(!survey.is_waiting);
        assert_eq!(survey.silent_node_ids, ["other"]);
        assert!(view.all_states::<VolumeRecord>().all(|one| one.silent_node_ids == ["other"]));
    });
}

#[test]
fn agent_presents_its_index_and_then_takes_that_of_the_leader() {
    run(with_data(), async |rig| {
        let database = MemoryDatabase::default();
        database.set_seen_log_index(LOST_INDEX);
        let dependencies = AgentDependencies {
            managers: Rc::new(LocalSelector::new("n".into(), rig.handle.clone())),
            executor: Rc::new(SimulatedExecutor::default()),
            facilities: Default::default(),
            database: Rc::new(database.clone()),
            tls_info: no_certificate(),
        };

        let tree = rig.tree.subtree("agent", RestartBudget { restarts: 5, window: SECOND * 60 });
        agent::start(&tree, ActorRegistry::default(), dependencies, environment());
        sleep(SECOND * 5).await;

        assert!(rig.store.view().is_after_restore());
        assert_eq!(database.seen_log_index(), rig.store.view().index());
    });
}
