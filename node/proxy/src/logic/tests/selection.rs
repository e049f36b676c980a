//! Which task gets a request.
//!
//! Each request is meant for one group of tasks: the canaries, or the old tasks. `select_position`
//! takes the suitability of each task, where the least is the best, and two random numbers. Later
//! tasks in its list are busier.

use proptest::{collection::vec, prelude::*, sample};

use crate::logic::selection::{Suitability::*, *};

/// Selects among tasks whose load is their position, and returns the selected position. `draws` are
/// the two random numbers that the selection uses.
fn select_position(tasks: &[Suitability], draws: [usize; 2]) -> Option<usize> {
    let positions = Vec::from_iter(0..tasks.len());
    let mut draws = draws.into_iter();

    let random = || draws.next().unwrap();
    let load = |position: &usize| *position;
    select(&positions, random, |position| tasks[*position], load).copied()
}

#[test]
fn excluded_task_is_never_selected() {
    for (tasks, expected) in
        [(&[][..], None), (&[Excluded], None), (&[Excluded, Excluded, FailedInOtherGroup], Some(2))]
    {
        assert_eq!(select_position(tasks, [0, 0]), expected, "{tasks:?}");
    }
}

#[test]
fn working_task_of_the_other_group_beats_a_failed_task() {
    assert_eq!(select_position(&[Failed, OtherGroup], [0, 0]), Some(1));
}

#[test]
fn canaries_get_their_share_of_all_draws() {
    // As many as `SHARE_STEPS`, so that each possible draw occurs once.
    const DRAWS: usize = 1 << 16;

    for (share, expected) in [(0.0, 0), (0.25, DRAWS / 4), (1.0, DRAWS)] {
        let groups = (0..DRAWS).map(|random| TaskGroup::draw(share, random));
        assert_eq!(groups.filter(|group| *group == TaskGroup::Canary).count(), expected);
    }
}

proptest! {
    #[test]
    fn most_suitable_task_wins_at_any_load(
        tasks in vec(sample::select(vec![Preferred, OtherGroup, Failed]), 1..6),
        draws: [usize; 2],
    ) {
        let selected = select_position(&tasks, draws).unwrap();

        prop_assert_eq!(Some(&tasks[selected]), tasks.iter().min());
    }

    /// The selection takes the less busy of two different tasks, so the busiest task loses every
    /// comparison.
    #[test]
    fn busiest_task_is_spared(count in 2..7_usize, draws: [usize; 2]) {
        let busiest = count - 1;

        prop_assert_ne!(select_position(&vec![Preferred; count], draws).unwrap(), busiest);
    }
}
