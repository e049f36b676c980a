//! SSH as providers and users set it up.

use std::fs;

use super::machines::Machines;
use crate::{released::Version, volume_data::assert_has};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features engine")]
fn server_is_added_in_one_login_whatever_that_login_does() {
    let mut machines = Machines::without_servers(Version::UnderTest);
    machines.boot(&["a"]);

    let advice = "Please login as the user ubuntu";
    machines.run_at_each_login("a", &format!("echo {advice}; exit 142"));
    assert_has(&machines.refused("swarmctl node add root@a"), advice);

    machines.run_at_each_login("a", "echo Welcome");
    let settings = fs::read_to_string(machines.path("ssh_config")).expect("a file");
    let for_terminals =
        "RemoteCommand tmux\nRequestTTY force\nPermitLocalCommand yes\nLocalCommand date\n";
    fs::write(machines.path("ssh_config"), format!("{for_terminals}{settings}")).expect("a file");

    let earlier_logins = machines.login_count("a");
    machines.run("swarmctl node add --use --name prod deploy@a:22");
    assert_eq!(machines.login_count("a") - earlier_logins, 1);
    assert_has(&machines.run("swarmctl node ls"), "READY");

    assert_has(&machines.run("swarmctl context rm prod"), "the control socket of this machine");
    assert_has(&machines.refused("swarmctl context use prod"), "there is no context prod");
}
