//! Where requests go, and what the responses of a service mean to the caller.

use mainstay_world::ObjectErrorKind::{
    AlreadyExists, NotFound, OutcomeUnknown, Refused, Temporary,
};

use crate::mock::{KEYS, Mock, error, refusal};

#[tokio::test]
async fn an_object_is_created_once_read_and_deleted_without_the_bulk_call() {
    let mock = Mock::start();
    let store = mock.store();
    store.create("a", "one".into()).await.expect("it is new");
    assert_eq!(store.create("a", "two".into()).await.expect_err("it is not").kind, AlreadyExists);
    assert_eq!(store.get("a", 3).await.expect("it is there"), "one");
    store.delete("a").await.expect("it goes");
    assert_eq!(store.get("a", 3).await.expect_err("it is gone").kind, NotFound);
}

#[tokio::test]
async fn a_conflict_means_that_the_object_exists_only_if_it_does() {
    let mock = Mock::start();
    let store = mock.store();
    store.create("old", "1".into()).await.expect("it is new");
    for (code, name, kind) in [
        ("ConditionalRequestConflict", "new", Temporary),
        ("OperationAborted", "new", Temporary),
        ("", "new", Temporary),
        ("", "old", AlreadyExists),
        ("BlobAlreadyExists", "old", AlreadyExists),
    ] {
        mock.rule(move |request| (request.method == "PUT").then(|| error(409, code)));
        assert_eq!(store.create(name, "2".into()).await.expect_err(code).kind, kind, "{code}");
    }
}

#[tokio::test]
async fn a_bucket_with_object_lock_gets_checksums_and_others_get_none() {
    const CHECKSUM: &str = "x-amz-checksum-sha256";
    let mock = Mock::start();
    let store = mock.store();
    mock.rule(|it| it.headers.contains_key(CHECKSUM).then(|| error(501, "NotImplemented")));
    store.create("a", "1".into()).await.expect("it has no checksum");
    mock.rule(|it| (!it.headers.contains_key(CHECKSUM)).then(|| error(400, "InvalidRequest")));
    store.create("b", "1".into()).await.expect("it has one at the second attempt");
    store.create("c", "1".into()).await.expect("it has one at once");
    assert_eq!(store.create("c", "2".into()).await.expect_err("it exists").kind, AlreadyExists);
    assert_eq!(mock.state().requests.len(), 5);
}

#[tokio::test]
async fn a_refusal_names_status_code_and_remedy_and_does_not_echo_the_request() {
    let mock = Mock::start();
    let store = mock.store();
    for (status, code, remedy) in [
        (301, "PermanentRedirect", "region"),
        (400, "AuthorizationHeaderMalformed", "region"),
        (400, "InvalidRequest", "region"),
        (400, "ExpiredToken", "renew them"),
        (403, "AccessDenied", "their rights"),
        (403, "RequestTimeTooSkewed", "clock"),
        (404, "NoSuchBucket", "does not exist"),
        (501, "NotImplemented", "endpoint"),
    ] {
        mock.rule(move |_request| Some(error(status, code)));
        for failed in [
            store.create("a", "1".into()).await.expect_err(code),
            store.get("a", 1).await.expect_err(code),
            store.list("", "").await.expect_err(code),
            store.delete("a").await.expect_err(code),
        ] {
            assert_eq!(failed.kind, Refused, "{failed}");
            assert!(failed.why.ends_with(&format!("({status} {code})")), "{failed}");
            assert!(failed.why.contains(remedy) && !failed.why.contains("hunter"), "{failed}");
        }
    }
}

#[tokio::test]
async fn the_right_region_and_the_missing_right_are_named() {
    let mock = Mock::start();
    let store = mock.store();
    for (status, code) in [(301, "PermanentRedirect"), (400, "AuthorizationHeaderMalformed")] {
        let body = format!("<Error><Code>{code}</Code><Region>eu-west-1</Region></Error>");
        mock.rule(move |_request| Some((status, body.clone())));
        let failed = store.list("", "").await.expect_err(code);
        assert!(failed.why.contains("region=eu-west-1"), "{failed}");
    }
    mock.rule(|_request| Some(error(403, "AccessDenied")));
    let failed = store.delete("a").await.expect_err("it may not");
    assert!(failed.why.contains("to delete objects"), "{failed}");
}

#[tokio::test]
async fn a_failed_call_has_an_unknown_outcome_only_if_it_creates_something() {
    let mock = Mock::start();
    let store = mock.store();
    for (status, code) in [(500, "InternalError"), (429, "SlowDown"), (400, "RequestTimeout")] {
        mock.rule(move |_request| Some(error(status, code)));
        assert_eq!(store.create("a", "1".into()).await.expect_err(code).kind, OutcomeUnknown);
        let read = store.get("a", 1).await.expect_err(code);
        assert_eq!(read.kind, Temporary);
        assert_eq!(read.why, format!("it cannot serve the call ({status} {code})"));
    }
    assert_eq!(mock.state().requests.len(), 6, "no call is repeated");
}

#[tokio::test]
async fn the_endpoint_of_the_url_wins_over_every_variable() {
    let (named, other) = (Mock::start(), Mock::start());
    let elsewhere = other.endpoint.as_str();
    let variables = [
        ("AWS_ENDPOINT_URL_S3", elsewhere),
        ("AWS_ENDPOINT", elsewhere),
        ("AZURE_STORAGE_ENDPOINT", elsewhere),
        ("AZURE_STORAGE_TOKEN", "hunter2"),
        ("GOOGLE_BASE_URL", elsewhere),
        ("GOOGLE_BEARER_TOKEN", "hunter2"),
    ];
    let variables = [&KEYS[..], &variables].concat();
    for scheme in ["s3", "gs", "az"] {
        let url = format!("{scheme}://bkt/{scheme}?account=a&endpoint={}", named.endpoint);
        other.open(&url, &variables).create("a", "1".into()).await.expect(scheme);
    }
    assert_eq!((named.state().objects.len(), other.state().requests.len()), (3, 0));
    other
        .open("s3://bkt", &variables)
        .create("a", "1".into())
        .await
        .expect("without one in the URL");
    assert_eq!(other.state().objects.len(), 1);
}

#[tokio::test]
async fn without_path_style_the_bucket_is_in_the_host_and_the_proxy_is_used() {
    let mock = Mock::start();
    let variables = [&KEYS[..], &[("AWS_PROXY_URL", &mock.endpoint)]].concat();
    let endpoint = mock.endpoint.replace("127.0.0.1", "localhost");
    let store =
        mock.open(&format!("s3://bkt/backup?endpoint={endpoint}&path_style=false"), &variables);
    store.create("a", "1".into()).await.expect("it is new");
    assert_eq!(store.list("", "").await.expect("it lists").len(), 1);
    assert!(mock.header("host").starts_with("bkt.localhost:"));
    assert!(mock.state().objects.contains_key("backup/a"));
    assert!(refusal(&format!("{}&path_style=false", mock.url()), &KEYS).contains("IP address"));

    let proxy = Mock::start();
    let variables = [&KEYS[..], &[("AWS_PROXY_URL", &proxy.endpoint)]].concat();
    mock.open(&mock.url(), &variables).create("b", "1".into()).await.expect("it is new");
    assert!(proxy.state().objects.contains_key("backup/b"));
}
