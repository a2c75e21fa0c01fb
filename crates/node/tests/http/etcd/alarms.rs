//! Alarms that clients raise and clear.

use mainstay_etcd_protocol::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, CompactionRequest, LeaseGrantRequest, LeaseLeasesRequest,
    StatusRequest, alarm_request::AlarmAction,
};
use tonic::Code;

use super::{Api, delete, get, put, refused, says};
use crate::harness::with_node;

impl Api {
    async fn alarm(
        &mut self,
        action: AlarmAction,
        member_id: u64,
        kind: AlarmType,
    ) -> Vec<AlarmMember> {
        let request = AlarmRequest { action: action.into(), member_id, alarm: kind.into() };
        self.maintenance.alarm(request).await.expect("gets a response").into_inner().alarms
    }
}

#[test]
fn a_raised_alarm_blocks_writes_until_it_is_cleared() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        api.put("a", "1").await;
        let status = api.maintenance.status(StatusRequest {}).await.expect("is told").into_inner();
        let member = status.header.expect("has a header").member_id;
        let no_space = says(Code::ResourceExhausted, "mvcc: database space exceeded");
        let corrupt = says(Code::DataLoss, "corrupt cluster");
        for member_id in [0, member] {
            let alarm = |kind: AlarmType| AlarmMember { member_id, alarm: kind.into() };

            // `NOSPACE` blocks writes that grow the store, but allows deletes.
            let nospace = vec![alarm(AlarmType::Nospace)];
            let raised = api.alarm(AlarmAction::Activate, member_id, AlarmType::Nospace).await;
            assert_eq!(raised, nospace);
            // Raising it twice is not an error.
            api.alarm(AlarmAction::Activate, member_id, AlarmType::Nospace).await;
            assert_eq!(refused(api.kv.put(put("b", "1")).await), no_space);
            let grant = LeaseGrantRequest { ttl: 60, id: 7 };
            assert_eq!(refused(api.lease.lease_grant(grant).await), no_space);
            api.kv.delete_range(delete("b")).await.expect("makes room");
            api.kv.range(get("a")).await.expect("is read");

            // All alarms of a kind are listed, whichever member is named.
            assert_eq!(api.alarm(AlarmAction::Get, 77, AlarmType::Nospace).await, nospace);
            assert_eq!(api.alarm(AlarmAction::Get, 0, AlarmType::None).await, nospace);
            assert!(api.alarm(AlarmAction::Get, 0, AlarmType::Corrupt).await.is_empty());
            let status = api.maintenance.status(StatusRequest {}).await.expect("is told");
            let errors = status.into_inner().errors;
            assert!(errors.len() == 1 && errors[0].contains("alarm:NOSPACE"), "{errors:?}");
            // The lease that stores an alarm is not listed.
            let leases = api.lease.lease_leases(LeaseLeasesRequest {}).await.expect("are listed");
            assert!(leases.into_inner().leases.is_empty());

            // `CORRUPT` also blocks deletes and compaction.
            api.alarm(AlarmAction::Activate, member_id, AlarmType::Corrupt).await;
            assert_eq!(refused(api.kv.delete_range(delete("a")).await), corrupt);
            let compact = CompactionRequest { revision: 2, physical: false };
            assert_eq!(refused(api.kv.compact(compact).await), corrupt);

            for kind in [AlarmType::Nospace, AlarmType::Corrupt] {
                let ended = api.alarm(AlarmAction::Deactivate, member_id, kind).await;
                assert_eq!(ended, vec![alarm(kind)]);
                let again = api.alarm(AlarmAction::Deactivate, member_id, kind).await;
                assert!(again.is_empty(), "there is nothing to end any more");
            }
            api.kv.put(put("a", "2")).await.expect("is written");
        }
        node
    });
}

#[test]
fn an_invalid_alarm_is_refused_and_changes_nothing() {
    with_node(async |node| {
        let mut api = Api::of(&node);
        for action in [AlarmAction::Activate, AlarmAction::Deactivate] {
            assert!(api.alarm(action, 0, AlarmType::None).await.is_empty());
        }
        let nospace = AlarmType::Nospace.into();
        for (action, member_id, alarm, code) in [
            (7, 0, nospace, Code::InvalidArgument),
            (AlarmAction::Activate.into(), 0, 7, Code::InvalidArgument),
            (AlarmAction::Activate.into(), 77, nospace, Code::NotFound),
        ] {
            let request = AlarmRequest { action, member_id, alarm };
            let (refused, text) = refused(api.maintenance.alarm(request).await);
            assert_eq!(refused, code, "{text}");
        }
        assert!(api.alarm(AlarmAction::Get, 0, AlarmType::None).await.is_empty());
        api.put("a", "1").await;
        node
    });
}
