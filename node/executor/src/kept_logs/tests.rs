//! What is kept of logs, and what gives way.

use std::fs;

use actors_runtime::environment::testing::environment;
use prost_types::Timestamp;
use protocol::wire::LogStream;
use tempfile::TempDir;

use super::{store::PIECE_BYTES_MIN, *};

const DAY: i64 = 24 * 60 * 60;

fn at(seconds: i64) -> Timestamp {
    Timestamp { seconds, nanos: 0 }
}

/// Returns the origin of a task such as `shop/1`, whose service is `web`.
fn origin(task: &str) -> LogOrigin {
    let (project, number) = task.split_once('/').unwrap();

    LogOrigin {
        task_id: format!("{project}{number}"),
        service_id: format!("{project}-id"),
        service_name: format!("{project}_web"),
        project: project.into(),
        ..Default::default()
    }
}

fn line(seconds: i64, text: &str) -> LogLine {
    LogLine { time: at(seconds), stream: LogStream::Stdout, data: text.to_owned().into() }
}

fn selector(project: &str) -> KeptLogSelector {
    KeptLogSelector { project: project.into(), ..Default::default() }
}

/// Returns a store with room for some small pieces.
fn store_for(folder: &TempDir, pieces: u64) -> LogStore {
    LogStore::open(folder.path().to_owned(), pieces * PIECE_BYTES_MIN)
}

/// Adds a task with one line, which it has written at its removal.
fn add(store: &mut LogStore, task: &str, seconds: i64) {
    let head = PieceHead {
        origin: origin(task),
        number: 0,
        kept_at: seconds,
        first_line_at: at(seconds),
        last_line_at: at(seconds),
    };
    store.add(head, vec![line(seconds, "text")]);
}

/// Returns the times of the kept tasks of a project, and those of its gaps.
fn contents(store: &LogStore, project: &str) -> (Vec<i64>, Vec<i64>) {
    let tasks = store.tasks(&selector(project));
    let gaps = store.gaps(&selector(project));

    (
        tasks.iter().map(|pieces| pieces[0].kept_at).collect(),
        gaps.iter().map(|gap| gap.until.seconds).collect(),
    )
}

#[test]
fn busy_project_displaces_only_its_own_oldest_logs() {
    let folder = TempDir::new().unwrap();
    let mut store = store_for(&folder, 4);
    add(&mut store, "blog/1", 1);

    (2..=9).for_each(|time| add(&mut store, &format!("shop/{time}"), time));

    for store in [store, store_for(&folder, 4)] {
        assert_eq!(contents(&store, "blog"), (vec![1], vec![]));
        assert_eq!(contents(&store, "shop"), (vec![7, 8, 9], vec![6]));
    }
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 5, "four pieces, and the notes");
}

#[test]
fn log_expires_after_seven_days_and_leaves_a_gap() {
    let folder = TempDir::new().unwrap();
    let mut store = store_for(&folder, 4);
    add(&mut store, "shop/1", 1);
    add(&mut store, "shop/2", DAY);

    store.expire(7 * DAY + 2);

    assert_eq!(contents(&store_for(&folder, 4), "shop"), (vec![DAY], vec![1]));
}

#[test]
fn discarded_project_keeps_nothing_of_its_last_tasks_either() {
    let folder = TempDir::new().unwrap();
    let mut store = store_for(&folder, 4);
    add(&mut store, "shop/1", 1);
    add(&mut store, "blog/1", 1);
    store.note_gap(&origin("shop/0"), at(1));

    let request =
        DiscardLogsRequest { project: "shop".into(), service_ids: vec!["shop-id".into()] };
    store.discard(request, 2).unwrap();
    let mut restarted = store_for(&folder, 4);
    add(&mut restarted, "shop/2", 3);
    restarted.note_gap(&origin("shop/2"), at(3));

    assert_eq!(contents(&restarted, "shop"), (vec![], vec![]));
    assert_eq!(contents(&restarted, "blog"), (vec![1], vec![]));
}

#[test]
fn repeated_removal_keeps_a_task_once() {
    let folder = TempDir::new().unwrap();
    add(&mut store_for(&folder, 4), "shop/1", 1);

    let mut restarted = store_for(&folder, 4);
    add(&mut restarted, "shop/1", 2);

    assert_eq!(restarted.tasks(&selector("shop")).concat().len(), 1);
}

fn archive(folder: &TempDir) -> KeptLogs {
    KeptLogs::new(folder.path().to_owned(), environment().clock)
}

async fn keep(logs: &KeptLogs, task: &str, lines: Vec<Result<LogLine, String>>) {
    let output = FinalOutput { lines: stream::iter(lines).boxed_local(), lost_until: None };
    logs.keep(origin(task), output).await;
}

/// Returns the time of each line of `shop`, and `None` for a gap.
async fn read(logs: &KeptLogs, options: LogOptions) -> Vec<Option<i64>> {
    let time_of = |output| match output {
        KeptOutput::Line(_, line) => Some(line.time.seconds),
        KeptOutput::Gap { .. } => None,
    };
    logs.read(selector("shop"), options).map(time_of).collect().await
}

#[tokio::test]
async fn lines_return_in_their_order_across_pieces_and_tasks() {
    let folder = TempDir::new().unwrap();
    let logs = archive(&folder);
    let long = "x".repeat(PIECE_BYTES / 2);
    keep(&logs, "shop/1", vec![Ok(line(8, "late"))]).await;
    keep(&logs, "shop/2", (1..=5).map(|time| Ok(line(time, &long))).collect()).await;
    let all = LogOptions::everything();

    assert_eq!(read(&logs, all).await, [1, 2, 3, 4, 5, 8].map(Some));
    assert_eq!(read(&logs, LogOptions { since: Some(at(4)), ..all }).await, [4, 5, 8].map(Some));
    assert_eq!(read(&logs, LogOptions { tail: Some(2), ..all }).await, [4, 5, 8].map(Some));
    assert_eq!(read(&logs, LogOptions { stdout: false, ..all }).await, []);
}

#[tokio::test]
async fn log_that_breaks_off_keeps_its_beginning_and_leaves_a_gap() {
    let folder = TempDir::new().unwrap();
    let logs = archive(&folder);

    keep(&logs, "shop/1", vec![Ok(line(1, "text")), Err("the engine has stopped".into())]).await;

    assert_eq!(read(&logs, LogOptions::everything()).await, [None, Some(1)]);
}

#[tokio::test]
async fn piece_that_is_cut_off_anywhere_never_looks_complete() {
    let folder = TempDir::new().unwrap();
    keep(&archive(&folder), "shop/1", vec![Ok(line(1, "one")), Ok(line(2, "two"))]).await;
    let file = folder.path().join("shop1.0");
    let whole = fs::read(&file).unwrap();

    for length in 0..whole.len() {
        fs::write(&file, &whole[..length]).unwrap();
        fs::write(folder.path().join("notes"), &whole[length..]).unwrap();

        let output = read(&archive(&folder), LogOptions::everything()).await;
        assert!(output.iter().all(Option::is_none), "{length}: {output:?}");
    }
}
