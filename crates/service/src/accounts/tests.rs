//! Tests of shares, rates and the size of the table.

use std::net::SocketAddr;

use mainstay_kv::limits::RoleLimit;

use super::*;
use crate::{Identity, Priority, RequestContext, auth::authorizer::Caller, error::limit::Limit};

fn address(number: u32) -> SocketAddr {
    (((10 << 24) + number).to_be_bytes(), 1).into()
}

fn context(remote: impl Into<connection::Remote>) -> RequestContext {
    RequestContext::new(Identity::Anonymous, remote, Instant::now(), Priority::Read)
}

fn user(accounts: &Accounts, name: &str) -> Arc<Account> {
    accounts.of(&context(address(1)), &Caller::for_tests(name, 1))
}

/// The account of a user whose role `team` has one limit.
fn limited(accounts: &Accounts, name: &str, limit: RoleLimit, max: u64) -> Arc<Account> {
    let Caller::User(mut rights) = Caller::for_tests(name, 1) else { unreachable!("it is a user") };
    Arc::get_mut(&mut rights).expect("is new").limits =
        vec![("team".to_owned(), [(limit, max)].into())];
    accounts.of(&context(address(1)), &Caller::User(rights))
}

async fn pass(accounts: &Accounts, seconds: u64) {
    for _second in 0..seconds {
        tokio::time::advance(Duration::from_secs(1)).await;
        accounts.tick(0);
    }
}

#[tokio::test(start_paused = true)]
async fn each_greedy_client_leaves_a_tenth_for_the_next() {
    let accounts = Accounts::new();
    let take = |name| {
        let account = user(&accounts, name);
        account.hold(Resource::Watches, account.share(Resource::Watches, 10_000))
    };
    let held = ["ann", "bob", "cat"].map(take);
    assert_eq!(held.each_ref().map(Holding::amount), [9_000, 900, 90]);
    drop(held);
    assert_eq!(accounts.held(Resource::Watches), 0);
}

#[tokio::test(start_paused = true)]
async fn only_the_connections_beyond_a_share_are_in_excess() {
    let accounts = Accounts::new();
    let connect = |name| {
        let remote = accounts.open(address(1), 200);
        let _account = accounts.of(&context(remote.clone()), &Caller::for_tests(name, 1));
        (remote.connection.as_ref().expect("is counted").excess(), remote)
    };
    // Root's reserve is 10, and a tenth of the rest stays for others.
    let open: Vec<_> = (0..171).map(|_| connect("ann")).collect();
    assert!(open.iter().all(|(excess, remote)| excess.is_none() && remote.spare_of().is_none()));
    let surplus: Vec<_> = (0..29).map(|_| connect("ann")).collect();
    assert!(
        surplus
            .iter()
            .all(|(excess, remote)| *excess == Some((171, 171)) && remote.spare_of().is_some())
    );
    assert_eq!(connect("bob").0, None, "connections beyond a share take nothing from others");
    assert!(accounts.open(address(2), 200).spare_of().is_some(), "it has had no request");
}

#[tokio::test(start_paused = true)]
async fn a_hundred_thousand_addresses_share_a_bounded_table_that_empties_when_they_are_idle() {
    let accounts = Accounts::new();
    for number in 0..100_000 {
        accounts.of_address(address(number).ip()).count_request(Counter::Reads, Some(b"key"));
    }
    assert_eq!(accounts.table.lock().accounts.len(), ADDRESSES_MAX + 1);
    assert_eq!(&*accounts.loads(None, 1)[0].name, FURTHER_ADDRESSES.1);
    assert_eq!(&*user(&accounts, "ann").name, "ann");
    pass(&accounts, WINDOW_SECONDS + 2).await;
    let _next = user(&accounts, "bob");
    assert_eq!(accounts.table.lock().accounts.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_busiest_client_is_first_with_its_rate_and_the_prefix_of_most_of_its_requests() {
    let accounts = Accounts::new();
    let (ann, bob) = (user(&accounts, "ann"), user(&accounts, "bob"));
    accounts.tick(0);
    for _second in 0..20 {
        for number in 0..500 {
            let key =
                if number % 10 == 0 { "other".to_owned() } else { format!("app/jobs/{number}") };
            bob.count_request(Counter::Writes, Some(key.as_bytes()));
        }
        ann.count_request(Counter::Reads, None);
        pass(&accounts, 1).await;
    }
    let loads = accounts.loads(None, 10);
    let rows: Vec<_> =
        loads.iter().map(|it| (&*it.name, it.writes, it.reads, &it.prefix[..])).collect();
    assert_eq!(rows, [("bob", 500, 0, &b"app/jobs/"[..]), ("ann", 0, 1, b"")]);
    assert_eq!(accounts.loads(Some("ann"), 10), loads[1..]);
    pass(&accounts, WINDOW_SECONDS + 1).await;
    assert_eq!(accounts.loads(None, 10), []);
}

#[tokio::test(start_paused = true)]
async fn the_users_of_a_role_share_its_rate_of_requests() {
    let accounts = Accounts::new();
    let team = ["ann", "bob"].map(|name| limited(&accounts, name, RoleLimit::Requests, 10));
    let admitted =
        |number: &usize| team[number % 2].charge_teams(0, false, Duration::ZERO).is_none();
    assert_eq!((0..100).filter(admitted).count(), 10);
    pass(&accounts, 1).await;
    assert_eq!((0..100).filter(admitted).count(), 10);
}

#[tokio::test(start_paused = true)]
async fn a_role_beyond_its_bytes_may_only_delete_until_it_has_made_up_for_them() {
    let accounts = Accounts::new();
    let ann = limited(&accounts, "ann", RoleLimit::Bytes, 1_000);
    ann.count_sent(5_500);
    let refusal = ann.charge_teams(0, false, Duration::ZERO).expect("is refused");
    assert_eq!((refusal.limit, refusal.wait), (Limit::RoleBytes, Duration::from_millis(4_500)));
    assert!(ann.charge_teams(0, true, Duration::ZERO).is_none());
    assert_eq!(ann.sending_pause(), Some(Duration::from_secs(1)));
    pass(&accounts, 5).await;
    assert_eq!(ann.sending_pause(), None);
    assert!(ann.charge_teams(0, false, Duration::ZERO).is_none());
}

#[tokio::test(start_paused = true)]
async fn a_write_larger_than_the_byte_limit_passes_and_refused_ones_do_not_prolong_the_wait() {
    let accounts = Accounts::new();
    let ann = limited(&accounts, "ann", RoleLimit::Bytes, 1_000);
    let write = || ann.charge_teams(16_000, false, Duration::ZERO).map(|refusal| refusal.wait);
    let wait = Some(Duration::from_secs(15));
    assert_eq!([write(), write(), write()], [None, wait, wait]);
    pass(&accounts, 16).await;
    assert_eq!(write(), None);
}
