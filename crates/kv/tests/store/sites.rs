//! Tests a standby: it is filled, follows and opens with exactly the state of its primary.

use bytes::Bytes;
use mainstay_kv::{
    Chain, Command, EPOCH_JUMP, HighWaterMarks, Origin, Outcome, PrimaryBaseSnapshot, Refusal,
    SiteChange, SiteCommand, SiteEventKind, SiteRole, Successor,
};
use proptest::{collection::vec, prelude::*};

use crate::{
    harness::{TERM, TestStore, put},
    snapshots::{chunks, full_harness, restore},
};

const CHAIN: Chain = Chain { id: 9, epoch: 1, home: 9 };
const BASE: PrimaryBaseSnapshot =
    PrimaryBaseSnapshot { index: 5, term: 1, upload: 2, next_segment: 4, format: 3 };

pub(crate) fn site(command: SiteCommand) -> Command {
    Command::Site(Box::new(command))
}

fn to_role(harness: &TestStore, role: SiteRole) -> SiteChange {
    SiteChange { role, chain: CHAIN, ..harness.store.site().change() }
}

fn piece(offset: usize, bytes: &[u8]) -> Command {
    let (offset, bytes) = (offset as u64, Bytes::copy_from_slice(bytes));
    site(SiteCommand::Fill { epoch: CHAIN.epoch, base: BASE, offset, bytes })
}

/// A former primary that waits for a base.
fn unfilled() -> TestStore {
    let mut harness = TestStore::new();
    harness.put("old", "state");
    harness.done(site(SiteCommand::Change(to_role(&harness, SiteRole::Filling))));
    harness
}

pub(crate) fn standby_of(primary: &mut TestStore) -> TestStore {
    let mut standby = unfilled();
    let framed = |chunk: Bytes| {
        [&u32::try_from(chunk.len()).expect("is small").to_le_bytes()[..], &chunk].concat()
    };
    let base: Vec<u8> = chunks(&mut primary.store, 300).into_iter().flat_map(framed).collect();
    for (number, bytes) in base.chunks(97).enumerate() {
        assert_eq!(standby.value("old").as_deref(), Some("state"), "until the base is whole");
        assert_eq!(standby.run(piece(number * 97 + 1, bytes)), Err(Refusal::SiteChanged));
        standby.done(piece(number * 97, bytes));
    }
    assert!(standby.store.take_replaced().is_some());
    standby
}

/// Applies `command` at the primary, and returns it as the standby gets it.
pub(crate) fn replicated(primary: &mut TestStore, command: Command) -> Command {
    let envelope = primary.envelope(Origin::Unnumbered, command);
    let bytes = envelope.to_bytes().expect("can be encoded");
    let source_sequence = primary.store.apply(envelope, TERM).sequence;
    Command::Replicated {
        source_epoch: CHAIN.epoch,
        source_sequence,
        source_term: TERM,
        envelope: bytes,
    }
}

#[test]
fn a_standby_applies_each_envelope_of_its_primary_once_and_nothing_else() {
    let mut primary = full_harness();
    let mut standby = standby_of(&mut primary);
    // Its own clock would end every lease.
    standby.time_ms = 1 << 40;
    let close = site(SiteCommand::Change(to_role(&primary, SiteRole::Closed(None))));
    for command in [put("a", "1"), Command::Tick, Command::SessionOpen, close] {
        primary.time_ms += 25_000;
        let entry = replicated(&mut primary, command);
        assert_eq!(standby.run(entry.clone()), Ok(Outcome::Replicated));
        assert_eq!(standby.run(entry), Err(Refusal::SiteChanged));
        assert_eq!(standby.run(put("own", "write")), Err(Refusal::NotPrimary));
        assert_eq!(standby.store.hash(), primary.store.hash());
    }
    assert_eq!(standby.store.site().role, SiteRole::Standby);
    assert_eq!(primary.run(Command::Tick), Err(Refusal::NotPrimary));
}

#[test]
fn a_site_that_opens_again_knows_where_until_it_closes_the_next_time() {
    let mut primary = full_harness();
    let draining = SiteRole::Draining(Successor { cluster_id: 2, is_drill: false });
    let mut change = |role, index| {
        primary.done(site(SiteCommand::Change(to_role(&primary, role))));
        primary.store.record_entry_position(index, TERM);
        let site = primary.store.site();
        (site.closed_at.map(|at| at.index), site.reopened_at().is_some())
    };
    assert_eq!(change(SiteRole::Primary, 9), (None, false));
    assert_eq!(change(draining, 10), (Some(10), false));
    assert_eq!(change(SiteRole::Primary, 11), (Some(11), true));
    assert_eq!(change(draining, 12), (Some(12), false));
}

#[test]
fn golden_bytes_of_what_format_6_adds() {
    let draining = SiteRole::Draining(Successor { cluster_id: 2, is_drill: true });
    let added = (draining, SiteEventKind::SwitchoverAbandoned);
    assert_eq!(mainstay_codec::encode(&added).unwrap(), [4, 2, 1, 11]);
}

#[test]
fn a_standby_with_another_hash_has_to_be_filled_again() {
    let mut standby = standby_of(&mut full_harness());
    let (sequence, hash) = (standby.store.sequence(), standby.store.hash());
    let checkpoint = |segment, hash| {
        site(SiteCommand::Checkpoint { epoch: 1, segment, sequence, hash: Some(hash) })
    };
    standby.done(checkpoint(BASE.next_segment, hash));
    assert_eq!(standby.run(checkpoint(BASE.next_segment + 1, !hash)), Err(Refusal::Diverged));
    assert_eq!(standby.store.site().role, SiteRole::Filling);
}

#[test]
fn a_failover_jumps_once_however_often_it_is_proposed() {
    let mut standby = standby_of(&mut full_harness());
    let jumped = standby.store.revision() + EPOCH_JUMP;
    let open = SiteChange {
        jump_above: Some(HighWaterMarks::default()),
        ..to_role(&standby, SiteRole::Primary)
    };
    assert_eq!(standby.done(site(SiteCommand::Change(open.clone()))), jumped);
    assert_eq!(standby.run(site(SiteCommand::Change(open))), Err(Refusal::SiteChanged));
    assert_eq!((standby.store.compact_revision(), standby.put("a", "1")), (jumped, jumped + 1));
}

#[test]
fn a_snapshot_keeps_the_role_and_a_restored_cluster_does_not() {
    let mut standby = standby_of(&mut full_harness());
    let chunks = chunks(&mut standby.store, 4_096);
    // Kind and length; changes, role, chain, takeover, two points, next segment, base, two lists.
    assert_eq!(
        chunks[1][8..],
        [10, 17, 0, 0, 0, 2, 2, 9, 1, 9, 0, 0, 0, 4, 1, 5, 1, 2, 4, 3, 0, 0]
    );
    let mut restored = restore(&chunks).expect("is whole");
    assert_eq!(restored.site(), standby.store.site());
    restored.begin_epoch(HighWaterMarks::default());
    assert!(restored.site().is_primary());
}

#[test]
fn site_commands_have_these_bytes() {
    let checkpoint = SiteCommand::Checkpoint { epoch: 1, segment: 2, sequence: 3, hash: Some(4) };
    for (command, bytes) in [
        (
            site(SiteCommand::Change(to_role(&TestStore::new(), SiteRole::Filling))),
            &[14, 0, 0, 3, 9, 1, 9, 0, 0, 0][..],
        ),
        (site(SiteCommand::Barrier { epoch: 7 }), &[14, 2, 7]),
        (site(checkpoint), &[14, 3, 1, 2, 3, 1, 4]),
        (piece(6, b"x"), &[14, 4, 1, 5, 1, 2, 4, 3, 6, 1, b'x']),
    ] {
        assert_eq!(mainstay_codec::encode(&command).expect("can be encoded"), bytes);
    }
}

proptest! {
    #[test]
    fn bytes_that_are_no_base_leave_the_state_as_it_is(len in 0_u32..40, bytes in vec(any::<u8>(), 0..60)) {
        let mut standby = unfilled();
        let hash = standby.store.hash();
        let _refused_or_pending = standby.run(piece(0, &[&len.to_le_bytes()[..], &bytes].concat()));
        prop_assert_eq!((standby.store.hash(), standby.store.site().role), (hash, SiteRole::Filling));
    }
}
