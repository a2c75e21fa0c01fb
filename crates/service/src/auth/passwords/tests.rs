//! Tests for hashing and checking passwords.

use std::assert_matches;

use mainstay_kv::{AuthCommand, Command};

use crate::{auth::passwords::*, store_reader::StoreReader as _, tests::store::TestStore};

fn secret(text: &str) -> Secret {
    Secret::new(Bytes::copy_from_slice(text.as_bytes()))
}

/// An attempt for ann, from a port of one address.
fn from<'a>(port: u16, user: &'a User, password: &'a Secret) -> PasswordAttempt<'a> {
    PasswordAttempt {
        connection: ([127, 0, 0, 1], port).into(),
        name: "ann",
        user: Some(user),
        password,
    }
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
    let passwords = PasswordChecker::new();
    let hash = passwords.hash(secret("right"), [1; 16]).await.expect("is hashed");
    assert!(hash.expose().starts_with(b"$2a$10$"), "as etcd's");
    let user = user(hash);
    let (right, wrong) = (secret("right"), secret("wrong"));
    assert!(!passwords.is_known(from(1, &user, &right)));
    assert_eq!(passwords.check(from(1, &user, &right), Duration::ZERO).await, Ok(()));
    assert!(passwords.is_known(from(2, &user, &right)));
    assert!(!passwords.is_known(from(2, &user, &wrong)));
    assert!(!passwords.is_known(PasswordAttempt { name: "bob", ..from(2, &user, &right) }));
    let long = Secret::new(Bytes::from(vec![b'a'; PASSWORD_LEN_MAX + 1]));
    assert!(passwords.hash(long, [1; 16]).await.is_err());
}

async fn check(passwords: &PasswordChecker, attempt: PasswordAttempt<'_>) -> Result<(), Denied> {
    passwords.check(attempt, Duration::ZERO).await
}

#[tokio::test(start_paused = true)]
async fn during_the_delay_only_established_connections_learn_that_a_password_is_right() {
    let (passwords, user) = (PasswordChecker::new(), user_with_cheap_hash("right"));
    let (right, wrong) = (secret("right"), secret("wrong"));
    assert_eq!(check(&passwords, from(1, &user, &right)).await, Ok(()));
    // Asking the cache is a guess, too.
    for guess in 0..=FREE_GUESSES {
        assert!(!passwords.is_known(from(2, &user, &secret(&guess.to_string()))));
    }
    let delayed = Err(Denied::TooManyFailures { retry_after: Duration::from_secs(1) });
    assert_eq!(check(&passwords, from(2, &user, &wrong)).await, delayed);
    assert_eq!(check(&passwords, from(2, &user, &right)).await, delayed);
    assert!(!passwords.is_known(from(2, &user, &right)));

    let elsewhere =
        PasswordAttempt { connection: ([127, 0, 0, 2], 2).into(), ..from(2, &user, &right) };
    assert!(passwords.is_known(elsewhere));
    assert!(passwords.is_known(from(1, &user, &right)));
    assert_eq!(check(&passwords, from(1, &user, &wrong)).await, delayed);
    assert_eq!(check(&passwords, from(1, &user, &right)).await, delayed, "it has guessed");

    sleep(Duration::from_secs(1)).await;
    assert_eq!(check(&passwords, from(2, &user, &right)).await, Ok(()));
}

#[tokio::test]
async fn a_program_that_repeats_an_old_password_is_slowed_down_and_locks_nobody_out() {
    let (passwords, user) = (PasswordChecker::new(), user_with_cheap_hash("new"));
    let (old, new) = (secret("old"), secret("new"));
    for _ in 0..4 * FREE_GUESSES {
        assert_eq!(check(&passwords, from(1, &user, &old)).await, Err(Denied::WrongPassword));
    }
    assert_eq!(check(&passwords, from(2, &user, &new)).await, Ok(()));
    tokio::time::pause();
    let began = Instant::now();
    assert!(passwords.check(from(1, &user, &old), Duration::MAX).await.is_err());
    assert!(began.elapsed() >= REPEAT_PAUSE);
}

#[tokio::test]
async fn a_user_that_does_not_exist_is_refused_like_a_wrong_password() {
    let (passwords, user, any) =
        (PasswordChecker::new(), user_with_cheap_hash("any"), secret("any"));
    let attempt = PasswordAttempt { user: None, ..from(1, &user, &any) };
    assert_eq!(check(&passwords, attempt).await, Err(Denied::WrongPassword));
}

/// Begins a check, and stops waiting for it at once.
async fn abandon(passwords: &PasswordChecker, attempt: PasswordAttempt<'_>) -> Option<Denied> {
    tokio::select! {
        biased;
        checked = check(passwords, attempt) => checked.err(),
        () = std::future::ready(()) => None,
    }
}

/// Waits until all checks have ended, and returns their number.
async fn finish(passwords: &PasswordChecker) -> usize {
    let running: Vec<VerdictReceiver> = passwords.cache.lock().running.values().cloned().collect();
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
    let (passwords, user) = (PasswordChecker::new(), user_with_cheap_hash("right"));
    for _ in 0..2 * WAITING_MAX {
        assert_eq!(abandon(&passwords, from(1, &user, &secret("right"))).await, None);
    }
    assert_eq!(finish(&passwords).await, 1);
    assert!(passwords.is_known(from(1, &user, &secret("right"))));
}

#[tokio::test(start_paused = true)]
async fn guesses_count_before_they_are_checked_and_the_waiting_checks_are_bounded() {
    let (passwords, user) = (PasswordChecker::new(), user_with_cheap_hash("right"));
    for guess in 0..=FREE_GUESSES {
        assert_eq!(abandon(&passwords, from(1, &user, &secret(&guess.to_string()))).await, None);
    }
    let denied = abandon(&passwords, from(1, &user, &secret("another"))).await;
    assert_matches!(denied, Some(Denied::TooManyFailures { .. }));
    let (any, waiting) = (secret("any"), passwords.cache.lock().running.len());
    for other in waiting..=WAITING_MAX {
        let name = other.to_string();
        let denied =
            abandon(&passwords, PasswordAttempt { name: &name, ..from(1, &user, &any) }).await;
        assert_eq!(denied, (other == WAITING_MAX).then_some(Denied::Busy));
    }
}
