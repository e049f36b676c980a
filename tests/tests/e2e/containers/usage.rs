//! The processor time and the memory of containers.

use super::{create, start};
use crate::{
    docker_engine::{Engine, IMAGE},
    monitoring::await_busiest,
};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn top_shows_a_busy_container() {
    let engine = Engine::start();
    let manager = start(&engine);
    create(&manager, "--name busy --limit-cpu 0.05", &[IMAGE, "sh", "-c", "while :; do :; done"]);
    await_busiest(&manager, "busy.1");
}
