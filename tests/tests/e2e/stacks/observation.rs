//! What is seen of several projects of processes: the logs of removed tasks, and the sums of their usage.

use serde_json::{Value, json};

use super::{Project, assert_has};
use crate::daemon::{Daemon, eventually};

/// Writes a project with two replicas of `web` and one of `db`. Each prints the name of the project when it is stopped.
fn write_project(project: &Project<'_>, name: &str) {
    project.write("server.sh", "trap 'echo $1 stops; exit 0' TERM\nsleep 1000 & wait\n");
    let service = |replicas| {
        let deploy = format!("{{replicas: {replicas}, update_config: {{monitor: 1s}}}}");
        format!("{{image: host, command: sh HERE/server.sh {name}, deploy: {deploy}}}")
    };

    project.write(
        "compose.yaml",
        &format!("{{name: {name}, services: {{web: {}, db: {}}}}}", service(2), service(1)),
    );
}

#[test]
fn last_words_of_a_removed_stack_stay_when_another_project_is_deleted() {
    let manager = Daemon::start();
    let [shop, blog] = [(); 2].map(|()| Project::new(&manager));
    write_project(&shop, "shop");
    write_project(&blog, "blog");
    shop.run("stack deploy -c compose.yaml shop");
    blog.run("up");
    manager.await_processes("1000", 6);

    shop.run("stack rm shop");
    blog.run("down -v --yes");
    manager.await_processes("1000", 0);

    assert_eq!(shop.run("stack logs shop --since 1h --raw"), "shop stops\n".repeat(3));
    assert_eq!(shop.run("service logs shop_web --since 1h --raw"), "shop stops\n".repeat(2));
    assert_has(&blog.error_of("stack logs blog --since 1h"), "nothing found in stack blog");
    assert_has(&blog.error_of("service logs blog_web --since 1h"), "blog_web");
}

/// Returns the name and the number of tasks of each row of `stats`, once all rows have figures.
#[track_caller]
fn sums(folder: &Project<'_>, grouping: &str) -> Value {
    let rows = eventually("figures", || {
        let rows = folder.json(&format!("stats --no-stream --by {grouping}"));
        if rows.to_string().contains(r#""-""#) { Err(rows.to_string()) } else { Ok(rows) }
    });

    rows.as_array().expect("a list").iter().map(|row| json!([row["Name"], row["Tasks"]])).collect()
}

#[test]
fn stats_sum_by_service_and_by_project() {
    let manager = Daemon::start();
    let [shop, blog, elsewhere] = [(); 3].map(|()| Project::new(&manager));
    for (project, name) in [(&shop, "shop"), (&blog, "blog")] {
        write_project(project, name);
        project.run("up");
    }
    manager.swarmctl("service create --name shop_extra host sleep 1000");

    assert_eq!(sums(&shop, "service"), json!([["shop_db", "1"], ["shop_web", "2"]]));
    assert_eq!(sums(&shop, "project"), json!([["shop", "3"]]));
    assert_eq!(sums(&elsewhere, "project"), json!([["(none)", "1"], ["blog", "3"], ["shop", "3"]]));
}
