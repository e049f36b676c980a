//! Tests of the pace of assignments.

use super::registry::origin;
use crate::dispatcher::logic::delivery_queue::{DeliveryQueue, DeliveryWork};

#[test]
fn a_long_queue_slows_only_messages_with_several_tasks() {
    for (nodes, tasks, burst) in [(1000, 1, 40), (5000, 1, 40), (1000, 10, 37), (5000, 10, 13)] {
        let now = origin();
        let mut queue = DeliveryQueue::new(now);
        (0..nodes).for_each(|number| queue.push(format!("n{number}").into()));
        let mut turns = 0;
        while queue.pop(now).is_some() {
            queue.record(DeliveryWork { messages: 1, tasks }, now);
            turns += 1;
        }
        assert_eq!(turns, burst, "{nodes} nodes with {tasks} tasks");
    }
}
