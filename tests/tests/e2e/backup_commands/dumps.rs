//! `x-swarm.backup.dump`, and backups that fail for one project.

use super::scene::Scene;
use crate::{daemon::Daemon, volume_data::assert_has};

fn dump(command: &str) -> String {
    format!("x-swarm: {{backup: {{dump: '{command}'}}}},")
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn only_a_whole_dump_is_listed_and_its_failure_spares_other_projects() {
    let scene =
        Scene { manager: &Daemon::start(), folder: &tempfile::tempdir().expect("a folder") };
    scene.deploy("shop", &dump("echo half; echo no space >&2; exit 3"));
    scene.deploy("blog", &dump("echo whole"));

    scene.failing_dump_fails_only_its_project();
    scene.changed_dump_reaches_the_service_and_replaces_no_task();
    scene.empty_dump_is_a_failure();
    scene.viewer_does_not_see_the_command();
    scene.deployer_cannot_change_the_dump_of_a_host_process();
}

impl Scene<'_> {
    fn failing_dump_fails_only_its_project(&self) {
        // The processes keep running, so that no backup replaces their tasks.
        let report = self.fail(r#"swarmctl backup init "$PWD/destination" --writers live"#);

        assert_has(&report, "Error: project shop: db.dump was not saved");
        assert_has(&report, "no space");
        assert_has(&report, "saved project blog: blog_data, db.dump");
        assert_has(&report, "Keep recovery.json outside the cluster");
        assert_has(&self.run("swarmctl backup ls"), "never (failing)");
        assert_eq!(self.listed_dumps("shop"), 0);
        assert_eq!(self.run("swarmctl -p blog backup fetch db.dump -o - 2>/dev/null"), "whole\n");
    }

    fn listed_dumps(&self, project: &str) -> usize {
        let listing = self.listing(project);
        let snapshots = listing["snapshots"].as_array().expect("a list").iter();

        snapshots.filter(|snapshot| snapshot["items"][0]["kind"] == "DUMP").count()
    }

    fn changed_dump_reaches_the_service_and_replaces_no_task(&self) {
        let tasks = self.run("swarmctl -p shop ps --format {{.TaskID}}");
        self.deploy("shop", &dump("true secret-word"));

        assert_has(&self.run("swarmctl service inspect shop_db --format json"), "secret-word");
        assert_eq!(self.run("swarmctl -p shop ps --format {{.TaskID}}"), tasks);
    }

    fn empty_dump_is_a_failure(&self) {
        assert_has(&self.fail("swarmctl backup run -p shop"), "has printed nothing");
        assert_eq!(self.listed_dumps("shop"), 0);
    }

    fn viewer_does_not_see_the_command(&self) {
        self.run(
            "swarmctl cluster operator create eve --role viewer --all-projects --output eve.json",
        );
        let service = self.run("swarmctl --context eve.json service inspect shop_db --format json");

        assert!(service.contains("shop_db") && !service.contains("secret-word"), "{service}");
        assert_has(&self.fail("swarmctl --context eve.json backup env cluster"), "denied");
    }

    fn deployer_cannot_change_the_dump_of_a_host_process(&self) {
        self.run(
            "swarmctl cluster operator create ci --role deployer --all-projects --output ci.json",
        );
        self.write(
            "shop/compose.yaml",
            &self.read("shop/compose.yaml").replace("secret-word", "other"),
        );

        assert_has(&self.fail("cd shop && swarmctl --context ../ci.json up -d"), "deployer");
        assert_has(&self.run("swarmctl service inspect shop_db --format json"), "secret-word");
    }
}
