//! Tests for hashing and checking passwords.

use mainstay_kv::{AuthCommand, Command};

use super::*;
use crate::{reads::Replica as _, store_for_tests::TestStore};

const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

fn secret(text: &'static str) -> Secret {
    Secret::new(Bytes::from_static(text.as_bytes()))
}

/// A stored user with this hash.
fn user(password: Secret) -> User {
    let store = TestStore::new();
    store.apply(Command::RaiseFormat { format: 3 });
    let add = AuthCommand::AddUser { name: "ann".to_owned(), password: Some(password) };
    store.apply(Command::Auth(add)).result.expect("is applied");
    store.read(|store| store.auth().user("ann").cloned()).expect("was added")
}

#[tokio::test]
async fn a_right_password_is_remembered_until_the_user_gets_another_one() {
    let passwords = Passwords::new();
    let hash = passwords.hash(secret("right"), [1; 16]).await.expect("is hashed");
    assert!(hash.expose().starts_with(b"$2a$10$"), "as etcd's");
    let user = user(hash);
    assert!(!passwords.is_known("ann", &user, &secret("right")));
    assert_eq!(passwords.check(CLIENT, "ann", Some(&user), &secret("right")).await, Ok(()));
    assert!(passwords.is_known("ann", &user, &secret("right")));
    assert!(!passwords.is_known("ann", &user, &secret("wrong")));
    assert!(!passwords.is_known("bob", &user, &secret("right")));
    let long = Secret::new(Bytes::from(vec![b'a'; PASSWORD_LEN_MAX + 1]));
    assert!(passwords.hash(long, [1; 16]).await.is_err());
}

#[tokio::test]
async fn after_some_wrong_passwords_the_client_has_to_wait() {
    let passwords = Passwords::new();
    for _ in 0..=FREE_FAILURES {
        let checked = passwords.check(CLIENT, "nobody", None, &secret("wrong")).await;
        assert_eq!(checked, Err(Denied::WrongPassword));
    }
    let checked = passwords.check(CLIENT, "nobody", None, &secret("wrong")).await;
    assert!(matches!(checked, Err(Denied::TooManyFailures { .. })), "{checked:?}");
    // Others are not affected.
    let checked = passwords.check(CLIENT, "somebody", None, &secret("wrong")).await;
    assert_eq!(checked, Err(Denied::WrongPassword));
}

/// Begins a check, and stops waiting for it at once.
async fn abandon(passwords: &Passwords, user: &User, password: Secret) -> Option<Denied> {
    tokio::select! {
        biased;
        checked = passwords.check(CLIENT, "ann", Some(user), &password) => checked.err(),
        () = std::future::ready(()) => None,
    }
}

/// Waits until all checks have ended, and returns their number.
async fn finish(passwords: &Passwords) -> usize {
    let running: Vec<Check> = lock(&passwords.results.running).values().cloned().collect();
    for mut check in running.clone() {
        check.wait_for(Option::is_some).await.expect("it is computed");
    }
    running.len()
}

fn user_with_cheap_hash(password: &str) -> User {
    let hash = bcrypt::hash_with_salt(password, 4, [1; 16]).expect("the cost is allowed");
    user(Secret::new(hash.to_string().into()))
}

#[tokio::test]
async fn a_check_whose_callers_gave_up_is_computed_once_and_remembered() {
    let (passwords, user) = (Passwords::new(), user_with_cheap_hash("right"));
    for _ in 0..2 * WAITING_MAX {
        assert_eq!(abandon(&passwords, &user, secret("right")).await, None);
    }
    assert_eq!(finish(&passwords).await, 1);
    assert!(passwords.is_known("ann", &user, &secret("right")));
}

#[tokio::test]
async fn wrong_passwords_whose_callers_gave_up_are_bounded_and_count_as_failures() {
    let (passwords, user) = (Passwords::new(), user_with_cheap_hash("right"));
    for guess in 0..=WAITING_MAX {
        let denied = abandon(&passwords, &user, Secret::new(guess.to_string().into())).await;
        assert_eq!(denied, (guess == WAITING_MAX).then_some(Denied::Busy));
    }
    finish(&passwords).await;
    let denied = abandon(&passwords, &user, secret("another")).await;
    assert!(matches!(denied, Some(Denied::TooManyFailures { .. })), "{denied:?}");
}
