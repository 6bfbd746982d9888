//! A shard's memory follows its live state.

#[path = "../../examples/group_scale/group.rs"]
mod group;

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use ottla_coordinator::{GroupOperation, GroupResponse};
use ottla_protocol::Uuid;
use ottla_protocol::messages::OffsetCommitRequest;
use ottla_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;

use self::group::{Group, Kind, TOPICS, topic};

struct Counting;

thread_local!(static HELD: Cell<isize> = const { Cell::new(0) });

// SAFETY: every call goes to the system's allocator unchanged, and counting does not allocate.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        HELD.set(HELD.get() + layout.size() as isize);
        // SAFETY: the caller's promises are passed on.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        HELD.set(HELD.get() - layout.size() as isize);
        // SAFETY: the caller's promises are passed on.
        unsafe { System.dealloc(memory, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

#[test]
fn an_empty_group_keeps_nothing_of_its_members_and_a_deleted_one_nothing() {
    const GROUPS: isize = 300;
    // A streams group keeps its topology of ten subtopologies.
    for (kind, bytes_max) in [
        (Kind::Classic, 2_500),
        (Kind::Consumer, 2_500),
        (Kind::MixedConsumer, 2_500),
        (Kind::Share, 2_500),
        (Kind::Streams, 7_000),
    ] {
        let mut group = Group::new(kind, TOPICS);
        let ids = || (0..GROUPS).map(|number| format!("group-{number}").into());
        let before = HELD.get();
        for id in ids() {
            group.id = id;
            group.resize(3);
            group.resize(1);
            group.expire();
            let topic = OffsetCommitRequestTopic {
                name: topic(0),
                topic_id: Uuid::from_u128(1),
                partitions: vec![<_>::default()],
                ..<_>::default()
            };
            let request = OffsetCommitRequest {
                group_id: group.id.clone(),
                topics: vec![topic],
                ..<_>::default()
            };
            group.call(GroupOperation::OffsetCommit(request));
        }
        let each = (HELD.get() - before) / GROUPS;
        println!("{kind:?}: {each} bytes");
        assert!(each < bytes_max, "an empty {kind:?} group takes {each} bytes");
        let GroupResponse::DeleteGroups(results) =
            group.call(GroupOperation::DeleteGroups(ids().collect()))
        else {
            panic!()
        };
        assert!(results.into_iter().all(|result| result.error_code == 0), "{kind:?}");
        let left = HELD.get() - before;
        assert!(left < 20_000, "{left} bytes remain of the {kind:?} groups");
    }
}
