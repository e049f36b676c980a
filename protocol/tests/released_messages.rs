//! Messages keep the traits that they had in a release, although later fields make prost derive fewer traits.
//! `just api-check` finds further such messages.

use std::hash::{BuildHasher, Hash, RandomState};

use protocol::{
    swarm::{
        BackupPart, ExecInput, HostCertificate, RemoveLocalVolumeResponse, StartRunRequest,
        VolumeMove,
    },
    wire::{ContainerStatus, task_status::RuntimeStatus},
};

fn assert_hashable<T: Default + Eq + Hash>() {
    let hasher = RandomState::new();

    assert_eq!(hasher.hash_one(T::default()), hasher.hash_one(T::default()));
}

#[test]
fn messages_that_have_grown_are_still_hashable() {
    assert_hashable::<BackupPart>();
    assert_hashable::<ExecInput>();
    assert_hashable::<HostCertificate>();
    assert_hashable::<StartRunRequest>();
    assert_hashable::<VolumeMove>();
    assert_hashable::<ContainerStatus>();
    assert_hashable::<Option<RuntimeStatus>>();
}

#[test]
fn response_to_a_removal_is_still_copied() {
    let original = RemoveLocalVolumeResponse {};
    let copy = original;

    assert_eq!(copy, original);
}
