//! The key `ci` has the project `shop` and its previews. The project `zebra` on the same machine belongs to another client.

use std::{
    collections::BTreeSet,
    io::{Read, Write},
};

use protocol::image::CREDENTIALS_STAND_IN;

use super::{
    images::{WRONG_LOGIN, log_in},
    project_key_calls::{check_narrowed_methods, respond},
    project_machine::Machine,
    registry::{LOGIN, Registry},
};
use crate::{
    daemon::eventually,
    docker_engine::IMAGE,
    network::within,
    operators::Context,
    routers::clients::{ANSWER_TIMEOUT, connect},
    volume_data::assert_has,
};

/// Every name and all data of the other client contain this word.
pub(super) const FOREIGN: &str = "zebra";

const QUICK: &str = "stop_signal: SIGKILL, deploy: {update_config: {monitor: 1s}}";

const GRANTS: &str = "--project shop --project shop-pr-* --host shop.test --host *.preview.test";

/// Commands that name nothing, and would show all projects to an admin.
const LISTINGS: &[&str] = &[
    "ls",
    "ls --all --format json",
    "status",
    "cluster status",
    "cluster status --format json",
    "cluster inspect default --format json",
    "config ls --format json",
    "events --since 1h --format json",
    "http ls",
    "http ls --format json",
    "image ls --format json",
    "network ls --format json",
    "node inspect m1 --format json",
    "node ls --format json",
    "node ps m1",
    "secret ls --format json",
    "service ls --format json",
    "stack ls",
    "task ls --all --format json",
    "top --sort cpu --format json",
    "volume ls --format json",
    "volume ls --node m1 --format json",
];

/// Commands that read or change something of the other project.
const FOREIGN_COMMANDS: &[&str] = &[
    "-f zebra/compose.yml up",
    "-f zebra/compose.yml up --dry-run",
    "-f zebra/compose.yml run --rm db true",
    "-p zebra up",
    "-p zebra down",
    "-p zebra down -v --yes",
    "-p zebra exec db true",
    "-p zebra cp db:/data/row .",
    "-p zebra history",
    "-p zebra kill",
    "-p zebra logs",
    "-p zebra logs --since 24h",
    "-p zebra restart",
    "-p zebra rollback",
    "-p zebra stop",
    "-p zebra top",
    "backup ls -p zebra",
    "config inspect zebra_settings",
    "config rm zebra_settings",
    "image rm zebra-db",
    "network check zebra_default",
    "network inspect zebra_default",
    "network rm zebra_default",
    "network share zebra_default shop",
    "secret create zebra_password --replace --file compose.yml",
    "secret inspect zebra_password",
    "secret rm zebra_password",
    "service explain zebra_db",
    "service history zebra_db",
    "service inspect zebra_db",
    "service logs zebra_db",
    "service logs zebra_db --since 24h",
    "service ps zebra_db",
    "service rm zebra_db",
    "service run zebra_db -- true",
    "service scale zebra_db=0",
    "service update zebra_db --force",
    "service update shop_web --network-add zebra_default",
    "service update shop_web --mount-add type=volume,source=zebra_data,target=/theirs",
    "service update shop_web --label-add com.docker.stack.namespace=zebra",
    "stack deploy zebra -c compose.yml",
    "stack history zebra",
    "stack inspect zebra",
    "stack rm zebra",
    "task exec zebra_db.1 true",
    "task inspect zebra_db.1",
    "task logs zebra_db.1",
    "volume export zebra_data",
    "volume inspect zebra_data",
    "volume rm zebra_data --node m1",
];

const REFUSALS: &[&str] = &["Permission denied", "not found", "is not deployed", "has no image"];

/// Keys of the service `web`, keys of the file, and a part of the refusal.
const FOREIGN_KEYS: &[(&str, &str, &str)] = &[
    (
        "networks: [theirs]",
        "networks: {theirs: {external: true, name: zebra_default}}",
        "zebra_default",
    ),
    ("networks: [theirs]", "networks: {theirs: {name: zebra_default}}", "zebra_default"),
    (
        "volumes: ['theirs:/a']",
        "volumes: {theirs: {external: true, name: zebra_data}}",
        "may not use volume zebra_data",
    ),
    (
        "volumes: ['theirs:/a']",
        "volumes: {theirs: {name: zebra_data}}",
        "may not use volume zebra_data",
    ),
    (
        "secrets: [theirs]",
        "secrets: {theirs: {external: true, name: zebra_password}}",
        "zebra_password",
    ),
    (
        "secrets: [theirs]",
        "secrets: {theirs: {file: ./compose.yml, name: zebra_password}}",
        "zebra_password",
    ),
    (
        "configs: [theirs]",
        "configs: {theirs: {external: true, name: zebra_settings}}",
        "zebra_settings",
    ),
    (
        "x-swarm: {http: 'host=zebra.test,path=/login,tls=off'}",
        "",
        "may not add a route for zebra.test",
    ),
    ("x-swarm: {http: 'host=*.test,tls=off'}", "", "may not add a route for *.test"),
    ("ports: ['8081:80']", "", "may not publish port 8081"),
    ("network_mode: bridge", "", "may not use the default bridge"),
    ("container_name: zebra-database", "", "may not take the container name"),
];

/// Starts a machine with both projects, and with the keys `ci` and `eve`, a viewer.
fn two_clients() -> Machine {
    let machine = Machine::start();
    machine.run(&format!("cluster operator create ci --role deployer {GRANTS} --output ci"));
    machine.run("cluster operator create eve --role viewer --project shop --output eve");

    machine.write("zebra/Dockerfile", &format!("FROM {IMAGE}\nENV OWNER=zebra\n"));
    machine.write("zebra/password", "zebra's password");
    let db = format!(
        "{{build: ., {QUICK}, command: [sh, -c, 'echo zebra row | tee /data/row; exec httpd -f -h /data'], \
         container_name: zebra-database, volumes: ['data:/data'], secrets: [password], configs: [settings], \
         ports: ['8081:80'], x-swarm: {{http: 'host=zebra.test,tls=off'}}}}"
    );
    let objects = "x-swarm: {protect: true}, volumes: {data: }, secrets: {password: {file: ./password}}, configs: {settings: {content: zebra}}";
    machine
        .write("zebra/compose.yml", &format!("{{name: zebra, services: {{db: {db}}}, {objects}}}"));
    machine.run("-f zebra/compose.yml up");

    machine.write("Dockerfile", &format!("FROM {IMAGE}\nVOLUME /cache\n"));
    machine
}

fn write_shop(machine: &Machine, service_keys: &str, file_keys: &str) {
    let web = format!(
        "{{build: ., {QUICK}, command: [sh, -c, 'echo shop runs; exec httpd -f -h /site'], {service_keys}}}"
    );

    machine.write("compose.yml", &format!("{{name: shop, services: {{web: {web}}}, {file_keys}}}"));
}

/// Writes a project with a route, a volume, a sent folder, a sent file, an anonymous volume, a secret and a hook.
fn write_whole_shop(machine: &Machine, host: &str) {
    machine.write("site/index.html", host);
    machine.write("uploads/first", "");
    machine.write("settings.ini", "debug=0");
    let keys = format!(
        "x-swarm: {{http: 'host={host},tls=off'}}, secrets: [key], post_start: [{{command: 'true'}}], \
         volumes: ['data:/data', './site:/site:ro', './uploads:/uploads', './settings.ini:/settings.ini:ro', /scratch]"
    );

    write_shop(machine, &keys, "volumes: {data: }, secrets: {key: {file: ./settings.ini}}");
}

#[track_caller]
fn as_ci(machine: &Machine, line: &str) -> String {
    machine.run_as("ci", line).unwrap_or_else(|error| panic!("{line}: {error}"))
}

#[track_caller]
fn refusal(machine: &Machine, line: &str) -> String {
    machine.run_as("ci", line).expect_err(line)
}

#[track_caller]
fn await_page(machine: &Machine, host: &str) {
    let fetch = || {
        let mut answer = String::new();
        let mut stream = connect("127.0.0.1:80", ANSWER_TIMEOUT)?;
        stream.write_all(format!("GET / HTTP/1.0\r\nHost: {host}\r\n\r\n").as_bytes())?;
        stream.read_to_string(&mut answer).map(|_| answer)
    };

    eventually(host, || {
        let answer = within(&machine.engine.network(), fetch).map_err(|error| error.to_string())?;
        if answer.ends_with(host) { Ok(()) } else { Err(answer) }
    });
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn key_of_one_project_neither_sees_nor_changes_another() {
    let machine = two_clients();
    write_whole_shop(&machine, "shop.test");
    as_ci(&machine, "up");
    let foreign_state = || {
        machine.run("service inspect zebra_db --format json") + &machine.run("stack ps zebra -q")
    };
    let before = foreign_state();

    own_project_works(&machine);
    let faults = [
        faults_of_listings(&machine),
        faults_of_foreign_commands(&machine),
        faults_of_foreign_keys(&machine),
    ]
    .concat();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    check_narrowed_methods(&machine);
    foreign_image_cannot_be_run(&machine);

    assert_eq!(foreign_state(), before);
    assert_has(
        &machine.run("-p zebra exec db cat /data/row /run/secrets/password"),
        "zebra row\nzebra's password",
    );
}

fn own_project_works(machine: &Machine) {
    await_page(machine, "shop.test");

    for (line, expected) in [
        ("exec web cat /run/secrets/key", "debug=0"),
        ("run --rm web cat /settings.ini", "debug=0"),
        ("logs --since 1h", "shop runs"),
        ("service logs shop_web --since 1h", "shop runs"),
        ("service run shop_web -- cat /settings.ini", "debug=0"),
        ("restart", "web"),
        ("status", "Nothing needs attention"),
        ("explain web", "web"),
        ("history", "1"),
        ("volume ls", "shop_data"),
        ("image ls", "shop-web"),
        ("http ls", "shop.test"),
        ("stats --no-stream --by project", "shop"),
    ] {
        assert_has(&as_ci(machine, line), expected);
    }
}

/// Returns the listings that fail, or that show the other project.
fn faults_of_listings(machine: &Machine) -> Vec<String> {
    let ids = machine.run("service inspect zebra_db --format {{.ID}}")
        + &machine.run("stack ps zebra -q");
    let shows_foreign =
        |output: &str| ids.lines().chain([FOREIGN]).any(|word| output.contains(word));
    let mut faults = Vec::new();

    for operator in ["ci", "eve"] {
        for line in LISTINGS {
            match machine.run_as(operator, line) {
                Ok(output) if !shows_foreign(&output) => {}
                Ok(output) | Err(output) => faults.push(format!("{operator}: {line}: {output}")),
            }
        }
    }
    faults
}

/// Returns the commands for the other project that succeed, or whose error reveals a name.
fn faults_of_foreign_commands(machine: &Machine) -> Vec<String> {
    let task_id = machine.run("stack ps zebra -q");
    let service_id = machine.run("service inspect zebra_db --format {{.ID}}");
    let by_id = [
        "task exec TASK true",
        "task logs TASK",
        "task rm TASK",
        "task explain TASK",
        "service inspect SERVICE",
        "service rm SERVICE",
    ];
    let mut faults = Vec::new();

    for line in FOREIGN_COMMANDS.iter().chain(&by_id) {
        // A mistake in this test would make a command fail too.
        let is_refusal = |error: &str| REFUSALS.iter().any(|words| error.contains(words));
        let reveals_name = |error: &str| error.contains(FOREIGN) && !line.contains(FOREIGN);

        match machine.run_as(
            "ci",
            &line.replace("TASK", task_id.trim()).replace("SERVICE", service_id.trim()),
        ) {
            Err(error) if is_refusal(&error) && !reveals_name(&error) => {}
            // As for any project that does not exist.
            Ok(output) if output.starts_with("project zebra is not deployed") => {}
            outcome => faults.push(format!("{line}: {outcome:?}")),
        }
    }
    faults
}

/// Returns the keys of a compose file that are not refused for their reason.
fn faults_of_foreign_keys(machine: &Machine) -> Vec<String> {
    let mut faults = Vec::new();

    for (service_keys, file_keys, reason) in FOREIGN_KEYS {
        write_shop(machine, service_keys, file_keys);
        match machine.run_as("ci", "-p shop-pr-1 up --disposable") {
            Err(error) if error.contains(reason) => {}
            outcome => faults.push(format!("{service_keys}, {file_keys}: {outcome:?}")),
        }
    }
    faults
}

fn foreign_image_cannot_be_run(machine: &Machine) {
    let image =
        machine.run("service inspect zebra_db --format {{.Spec.TaskTemplate.ContainerSpec.Image}}");
    machine.write(
        "compose.yml",
        &format!("{{name: shop, services: {{thief: {{image: '{}'}}}}}}", image.trim()),
    );

    assert_has(&refusal(machine, "up"), "has no image");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn previews_come_and_go_with_one_key_and_one_wildcard() {
    let machine = two_clients();

    for number in [1, 2, 1] {
        let host = format!("pr-{number}.preview.test");
        write_whole_shop(&machine, &host);
        as_ci(&machine, &format!("-p shop-pr-{number} up --disposable"));
        await_page(&machine, &host);

        as_ci(&machine, &format!("-p shop-pr-{number} down -v --yes"));
        assert!(!machine.run("volume ls").contains("shop-pr"));
    }

    assert_has(
        &refusal(&machine, "-p shop-staging up --dry-run"),
        "may not use project shop-staging",
    );
    machine.run("cluster operator update ci --project-add shop-staging");
    as_ci(&machine, "-p shop-staging up");
    machine.run("cluster operator update ci --project-rm shop-staging");
    assert!(!as_ci(&machine, "service ls").contains("shop-staging"));
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn shared_network_and_volume_can_be_used_until_the_sharing_ends() {
    let machine = two_clients();
    let objects = "networks: {theirs: {external: true, name: zebra_default}}, volumes: {theirs: {external: true, name: zebra_data}}";
    write_shop(&machine, "networks: [theirs], volumes: ['theirs:/site:ro']", objects);

    assert_eq!(machine.run("network share zebra_default shop"), "shop\n");
    assert_has(&refusal(&machine, "up"), "swarmctl volume share zebra_data");
    machine.run("volume share zebra_data shop");
    as_ci(&machine, "up");
    assert_has(&as_ci(&machine, "exec web wget -qO- http://db/row"), "zebra row");
    assert_has(&as_ci(&machine, "exec web cat /site/row"), "zebra row");
    assert!(!as_ci(&machine, "network inspect zebra_default").contains("zebra_db"));

    assert_has(
        &machine.try_run("network unshare zebra_default shop").expect_err("it is in use"),
        "shop_web",
    );
    as_ci(&machine, "down");
    machine.run("network unshare zebra_default shop");
    assert_has(&refusal(&machine, "up"), "zebra_default");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn secret_that_a_key_creates_by_hand_outlasts_down() {
    let machine = Machine::start();
    machine.run("cluster operator create ci --role deployer --project shop --output ci");
    machine.write("Dockerfile", &format!("FROM {IMAGE}\n"));
    machine.write("site/index.html", "by hand");
    write_shop(
        &machine,
        "secrets: [shop_key], volumes: ['./site:/site:ro']",
        "secrets: {shop_key: {external: true}}",
    );

    assert_has(
        &refusal(&machine, "secret create shop_key --file site/index.html"),
        "--label swarm.project=PROJECT",
    );
    as_ci(&machine, "secret create shop_key --file site/index.html --label swarm.project=shop");
    // An admin's version stays in the project.
    machine.run("secret create shop_key --replace --file site/index.html");
    for line in ["up", "down", "up"] {
        as_ci(&machine, line);
    }

    assert_eq!(as_ci(&machine, "exec web cat /run/secrets/shop_key"), "by hand");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn image_of_a_registry_needs_an_own_login_which_no_deployer_can_read() {
    let machine = Machine::start();
    machine.run("cluster operator create ci --role deployer --project shop --output ci");
    machine.run("cluster operator create all --role deployer --all-projects --output all");
    let registry = Registry::start(&machine.engine);
    registry.release();
    let image = format!("{}/app:1", registry.address);
    machine.write(
        "compose.yml",
        &format!("{{name: shop, services: {{web: {{image: '{image}', {QUICK}}}}}}}"),
    );

    // The node gets the image for another project, and has a login of its own.
    log_in(&machine.manager.docker_config(), &registry, LOGIN);
    machine.run("-p zebra up");
    assert_has(&refusal(&machine, "up --pull always"), "only if its registry agrees");

    log_in(machine.folder.path(), &registry, LOGIN);
    as_ci(&machine, "up --with-registry-auth");
    Context::create(&machine.manager, machine.folder.path(), "admin", "");

    for operator in ["ci", "all"] {
        machine
            .run_as(operator, &format!("service update shop_web --label-add by={operator}"))
            .expect("it may change that");

        // Credentials are JSON in Base64, which `swarmctl` never prints.
        for method in
            ["/docker.swarmkit.v1.Control/ListServices", "/docker.swarmkit.v1.Control/ListTasks"]
        {
            let has_credentials = |reader| respond(&machine, reader, method, &[]).contains("eyJ");
            assert_eq!(
                [operator, "admin"].map(has_credentials),
                [false, true],
                "{operator}: {method}"
            );
        }
    }
    new_login_replaces_the_stored_one(&machine, &registry);
}

fn new_login_replaces_the_stored_one(machine: &Machine, registry: &Registry) {
    let stored = || {
        let services = respond(machine, "admin", "/docker.swarmkit.v1.Control/ListServices", &[]);
        assert!(!services.contains(CREDENTIALS_STAND_IN));
        BTreeSet::from_iter(
            services
                .match_indices("eyJ")
                .map(|(start, _)| services[start..].chars().take(60).collect::<String>()),
        )
    };
    as_ci(machine, "up --with-registry-auth");
    let before = stored();
    let plan = as_ci(machine, "up --with-registry-auth --dry-run --format json");
    assert!(plan.contains("\"keep\"") && !plan.contains("\"update\""), "{plan}");

    log_in(machine.folder.path(), registry, WRONG_LOGIN);
    as_ci(machine, "up --with-registry-auth");

    assert!(!stored().is_subset(&before));
}
