//! A library for `LD_PRELOAD`. Each sync takes as many milliseconds as the file `$SYNC_DELAY_FILE` says at the moment.

use std::{
    env, fs,
    thread::sleep,
    time::{Duration, Instant},
};

fn delay() -> Option<Duration> {
    let text = fs::read_to_string(env::var_os("SYNC_DELAY_FILE")?).ok()?;
    text.trim().parse().ok().map(Duration::from_millis)
}

/// It syncs nothing, which no process can notice.
#[unsafe(no_mangle)]
extern "C" fn fsync(_: i32) -> i32 {
    let began = Instant::now();
    while delay().is_some_and(|delay| began.elapsed() < delay) {
        sleep(Duration::from_millis(20));
    }
    0
}

#[unsafe(no_mangle)]
extern "C" fn fdatasync(file: i32) -> i32 {
    fsync(file)
}
