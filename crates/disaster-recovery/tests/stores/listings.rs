//! A listing keeps its contract however the service lists.

use mainstay_world::{OBJECT_PAGE_MAX, ObjectErrorKind, ObjectStore};

use crate::mock::{KEYS, Mock};

/// Stores more than a page of objects, and returns their names.
fn fill(mock: &Mock) -> Vec<String> {
    let names: Vec<_> = (0..1_100).map(|at| format!("c/{}/{at:04}", at / 100 + 10)).collect();
    let objects = names.iter().map(|name| (format!("backup/{name}"), "1".to_owned()));
    mock.state().objects.extend(objects);
    mock.state().objects.insert("backup-of-another/c/1".to_owned(), "1".to_owned());
    names
}

async fn assert_contract(store: &dyn ObjectStore, names: &[String]) {
    for (prefix, after) in [("", ""), ("c/", "c/10/0049"), ("c/", "c/20/1049")] {
        let listed = store.list(prefix, after).await.expect("it lists");
        let expected = names.iter().filter(|name| name.as_str() > after).take(OBJECT_PAGE_MAX);
        assert!(listed.iter().eq(expected), "after {after:?}");
    }
}

#[tokio::test]
async fn a_sorted_listing_takes_one_request() {
    let mock = Mock::start();
    let names = fill(&mock);
    assert_contract(&*mock.store(), &names).await;
    assert_eq!(mock.state().requests.len(), 3);
}

#[tokio::test]
async fn directory_markers_are_left_out_and_do_not_shorten_the_page() {
    let mock = Mock::start();
    let names = fill(&mock);
    for content in ["", "placeholder"] {
        let directories = (10..=20).map(|directory| format!("backup/c/{directory}/"));
        let directories = directories.chain(["backup/", "backup/c/"].map(str::to_owned));
        mock.state().objects.extend(directories.map(|directory| (directory, content.to_owned())));
        mock.state().objects.insert("backup/c/empty/".to_owned(), String::new());
        assert_contract(&*mock.store(), &names).await;
    }
}

#[tokio::test]
async fn a_listing_advances_even_if_the_service_ignores_its_offset() {
    let mock = Mock::start();
    let names = fill(&mock);
    mock.state().ignores_offset = true;
    assert_contract(&*mock.store(), &names).await;
}

#[tokio::test]
async fn an_unsorted_listing_is_read_to_its_end_and_sorted() {
    let mock = Mock::start();
    let names = fill(&mock);
    mock.state().reorder = Some(|keys| keys.reverse());
    assert_contract(&*mock.store(), &names).await;
}

#[tokio::test]
async fn a_directory_bucket_gets_no_offset_and_is_read_to_its_end_even_if_it_looks_sorted() {
    let mock = Mock::start();
    let names = fill(&mock);
    mock.state().reorder = Some(|keys| keys.rotate_left(1));
    assert_contract(&*mock.open("s3://bkt--az1--x-s3/backup", &KEYS), &names).await;
    assert!(mock.state().requests.iter().all(|it| !it.url.as_str().contains("start-after")));
}

#[tokio::test]
async fn a_listing_without_end_or_with_an_unusable_name_is_refused() {
    let mock = Mock::start();
    mock.state().objects.insert("backup/a//b".to_owned(), "1".to_owned());
    let error = mock.store().list("", "").await.expect_err("the name has an empty part");
    assert!(error.kind == ObjectErrorKind::Refused && error.why.contains("a//b"), "{error}");
    let more = "<List><NextContinuationToken>1</NextContinuationToken></List>";
    mock.rule(move |_request| Some((200, more.to_owned())));
    let error = mock.store().list("", "").await.expect_err("it has no end");
    assert!(error.kind == ObjectErrorKind::Refused && error.why.contains("too many"), "{error}");
}
