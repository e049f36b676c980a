//! A library for `LD_PRELOAD`. Each sync takes as many milliseconds as the file `$SYNC_DELAY_FILE`
//! says at the moment.

use std::{
    env, fs,
    thread::sleep,
    time::{Duration, Instant},
};

/// How often a waiting sync reads the file again, so that a test can end a long delay.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

const SUCCESS: i32 = 0;

/// Returns how long a sync should take now, or `None` if the file does not say.
fn delay() -> Option<Duration> {
    let text = fs::read_to_string(env::var_os("SYNC_DELAY_FILE")?).ok()?;
    text.trim().parse().ok().map(Duration::from_millis)
}

/// Replaces `fsync` of the C library. It only waits: no process can notice that nothing is synced.
#[unsafe(no_mangle)]
extern "C" fn fsync(_: i32) -> i32 {
    let began = Instant::now();
    while delay().is_some_and(|delay| began.elapsed() < delay) {
        sleep(POLL_INTERVAL);
    }
    SUCCESS
}

/// Replaces `fdatasync` of the C library, so that both kinds of sync are slow. It only waits, and syncs nothing.
#[unsafe(no_mangle)]
extern "C" fn fdatasync(file: i32) -> i32 {
    fsync(file)
}
