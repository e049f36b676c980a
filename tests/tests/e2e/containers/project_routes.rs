//! Deployments of a site that go wrong, or that start slowly.

use super::project_machine::Machine;
use crate::{network::within, routers::clients::get, volume_data::assert_has};

const ROUTE: &str = "x-swarm: {http: 'host=site.test,tls=off'}";
const START_FIRST: &str = "deploy: {update_config: {order: start-first, monitor: 1s}}";

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn site_gets_only_tasks_that_listen() {
    let machine = Machine::start();

    up_returns_when_a_slow_server_listens(&machine);
    version_on_another_port_replaces_no_task(&machine);
    damaged_password_file_is_not_deployed(&machine);
    unusable_certificate_fails_the_command(&machine);
    renamed_service_gets_the_route_with_a_warning(&machine);
}

fn write_site(machine: &Machine, key: &str, command: &str) {
    machine.write_services(&format!(
        "{key}: {{<<: *quick, command: sh -c '{command}', ports: ['8080:80'], {START_FIRST}, {ROUTE}}}"
    ));
}

fn up_returns_when_a_slow_server_listens(machine: &Machine) {
    write_site(machine, "web", "sleep 4; exec httpd -f -h /");

    machine.run("up");

    machine.shell("web", "wget -qO- http://127.0.0.1/seed/file");
}

fn version_on_another_port_replaces_no_task(machine: &Machine) {
    write_site(machine, "web", "exec httpd -f -h / -p 3000");

    let error = machine.try_run("up --rollback-on-failure").expect_err("the route fails");

    assert_has(&error, "it listens on port 3000, and not on 80");
    assert_has(&error, "rollback to revision 1: completed");
    within(&machine.engine.network(), || get("10.77.0.1:8080", "/seed/file"))
        .expect("the old task");
}

/// Deploys the site with a further route, which has an option that names the secret `file`.
fn deploy_with_secret(machine: &Machine, option: &str, content: &str) -> Result<String, String> {
    write_site(machine, "web", "sleep 4; exec httpd -f -h /");
    machine.write("file", content);
    let routes = format!("['host=site.test,tls=off', 'host=other.test,{option}=secret:file']");
    machine.write(
        "secret.yml",
        &format!("{{services: {{web: {{x-swarm: {{http: {routes}}}}}}}, secrets: {{file: {{file: ./file}}}}}}"),
    );
    machine.try_run("-f compose.yml -f secret.yml up")
}

fn damaged_password_file_is_not_deployed(machine: &Machine) {
    let error = deploy_with_secret(machine, "auth", "ann:$$apr1$$x$$y").expect_err("no hash");

    assert_has(&error, "doubled dollar signs");
    assert!(!machine.run("secret ls").contains("shop_file"));
}

fn unusable_certificate_fails_the_command(machine: &Machine) {
    let of_other_host =
        rcgen::generate_simple_self_signed(["wrong.test".to_owned()]).expect("a name");
    let pem = of_other_host.cert.pem() + &of_other_host.signing_key.serialize_pem();

    let error = deploy_with_secret(machine, "tls", &pem).expect_err("it is not served");

    assert_has(&error, "cannot use the certificate in secret:shop_file");
}

fn renamed_service_gets_the_route_with_a_warning(machine: &Machine) {
    write_site(machine, "front", "exec httpd -f -h /");

    assert_has(&machine.try_run("up").expect_err("web stays"), "`swarmctl up --remove-orphans`");
    assert_has(&machine.run("up --remove-orphans"), "passes from shop_web to shop_front");
}
