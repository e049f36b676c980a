//! What a user can do with the modelled project, and how often.

use std::fmt;

use proptest::{collection::vec, option, prelude::*, sample::select};

use super::{
    checkout::Origin,
    files::{RowStorage, ShopFile},
};

/// The most lasting changes that one step makes before a power cut.
const EFFECTS_MAX: u32 = 4;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    EditSource,
    BuildImage,
    /// The file begins or ceases to name the path that the image of the database declares.
    ToggleDeclaration,
    AddSidecar,
    Up {
        from: Origin,
        with_tool: bool,
    },
    Rollback,
    Stop,
    Start,
    Restart {
        in_crash_loop: bool,
    },
    /// A plain `down`, for which the profile of the tool is not active.
    Down,
    DownWithVolumes,
    RunDatabase,
    RunWeb,
    /// The tests of the database run in a scratch clone on the manager.
    RunInClone,
    /// `run -v VOLUME:/db -v $PWD:/out tool` on the manager.
    RunWithVolume,
    Backup,
    Restore,
    BackUpManagers,
    /// The store returns to its last backup, or becomes empty. The user then repeats the last `up`.
    Repair,
    MoveAway,
    MoveBack,
    /// `./data` is pointed at a restored folder, and deployed.
    RepointLink,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct PlannedStep {
    pub(super) step: Step,
    /// The number of the lasting change, from 0, after which all machines lose their power.
    pub(super) power_cut: Option<u32>,
}

/// A project, the checkout of its first deployment, and what happens afterwards.
pub(crate) struct Sequence {
    pub(super) file: ShopFile,
    pub(super) first_origin: Origin,
    pub(super) steps: Vec<PlannedStep>,
}

impl fmt::Debug for Sequence {
    fn fmt(&self, output: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(output, "{:?}\n0. Up from {:?}", self.file, self.first_origin)?;

        for (number, PlannedStep { step, power_cut }) in (1_u32..).zip(&self.steps) {
            write!(output, "{number}. {step:?}")?;
            match power_cut {
                Some(effect) => writeln!(output, ", with a power cut after change {effect}")?,
                None => writeln!(output)?,
            }
        }
        Ok(())
    }
}

pub(crate) fn any_sequence() -> impl Strategy<Value = Sequence> {
    let planned = (any_step(), option::weighted(0.3, 0..EFFECTS_MAX))
        .prop_map(|(step, power_cut)| PlannedStep { step, power_cut });

    (any_file(), any_origin(), vec(planned, 1..30))
        .prop_map(|(file, first_origin, steps)| Sequence { file, first_origin, steps })
}

fn any_file() -> impl Strategy<Value = ShopFile> {
    let rows = select(vec![
        RowStorage::Volume,
        RowStorage::ExternalVolume,
        RowStorage::Folder,
        RowStorage::Link,
        RowStorage::OfImage,
        RowStorage::Anonymous,
    ]);

    (rows, any::<bool>(), proptest::bool::weighted(0.2)).prop_map(
        |(rows, has_log_folder, has_sidecar)| ShopFile {
            rows,
            has_log_folder,
            has_sidecar,
            web_version: 0,
        },
    )
}

fn any_origin() -> impl Strategy<Value = Origin> {
    select(vec![Origin::Manager, Origin::Manager, Origin::Laptop, Origin::Ci])
}

fn any_step() -> impl Strategy<Value = Step> {
    let up = (any_origin(), proptest::bool::weighted(0.2))
        .prop_map(|(from, with_tool)| Step::Up { from, with_tool });

    let frequent = vec![Step::Down, Step::Backup, Step::Restore, Step::MoveAway, Step::MoveBack];
    let rare = vec![
        Step::EditSource,
        Step::BuildImage,
        Step::ToggleDeclaration,
        Step::AddSidecar,
        Step::Rollback,
        Step::Stop,
        Step::Start,
        Step::Restart { in_crash_loop: false },
        Step::Restart { in_crash_loop: true },
        Step::DownWithVolumes,
        Step::RunDatabase,
        Step::RunWeb,
        Step::RunInClone,
        Step::RunWithVolume,
        Step::BackUpManagers,
        Step::Repair,
        Step::RepointLink,
    ];

    prop_oneof![
        10 => up,
        8 => select(frequent),
        17 => select(rare),
    ]
}
