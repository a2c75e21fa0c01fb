//! Tests that `mainstay tls` remembers what it has issued and revoked, and keeps identities apart.

use mainstay_tls::{Files, is_trusted_as_client};

use super::workstation::Workstation;

/// Whether a node with the authority and the list in `tls` accepts the files `NAME.crt` and `NAME.key`.
fn is_accepted(work: &Workstation, name: &str) -> bool {
    let file = |name: &str| Some(work.file(name));
    is_trusted_as_client(&Files {
        certificate: file(&format!("{name}.crt")),
        key: file(&format!("{name}.key")),
        authorities: file("tls/ca.crt"),
        revoked: file("tls/revoked.pem"),
    })
}

const KEEP_FIRST: &str = "cp tls/alice.crt first.crt; cp tls/alice.key first.key";

#[tokio::test]
async fn revocations_accumulate_even_if_the_published_list_is_deleted() {
    let work = Workstation::new();
    work.succeeds("mainstay tls init --client alice,bob,carol; mainstay tls revoke tls/alice.crt")
        .await;
    work.succeeds("mainstay tls revoke --name bob; rm tls/revoked.pem; mainstay tls revoke").await;
    let accepted = ["alice", "bob", "carol"].map(|name| is_accepted(&work, &format!("tls/{name}")));
    assert_eq!(accepted, [false, false, true]);
    assert_eq!(work.succeeds("mainstay tls list | grep -c revoked").await, "2\n");
}

#[tokio::test]
async fn a_file_revokes_the_certificates_that_it_replaced_and_no_later_ones() {
    // A directory of 0.1.4 has no record.
    for forget in ["true", "rm tls/issued-*"] {
        let work = Workstation::new();
        work.succeeds(&format!("mainstay tls init --client alice,bob; {forget}; {KEEP_FIRST}"))
            .await;
        work.succeeds("mainstay tls issue --client alice; mainstay tls revoke tls/alice.crt").await;
        assert!(!is_accepted(&work, "first") && !is_accepted(&work, "tls/alice"));
        work.succeeds("mainstay tls issue --client alice; mainstay tls revoke first.crt").await;
        assert!(is_accepted(&work, "tls/alice") && is_accepted(&work, "tls/bob"));
    }
}

#[tokio::test]
async fn copying_the_files_of_an_authority_takes_its_record_along() {
    let work = Workstation::new();
    work.succeeds("mainstay tls init; mainstay tls init --dir new --client alice,bob").await;
    work.succeeds("cp new/alice.crt first.crt; cp new/alice.key first.key").await;
    work.succeeds("mainstay tls issue --dir new --client alice; cp new/* tls").await;
    work.succeeds("mainstay tls revoke --name alice").await;
    assert!(!is_accepted(&work, "first") && is_accepted(&work, "tls/bob"));
}

#[tokio::test]
async fn the_revocations_of_a_replaced_authority_stay_in_the_list() {
    let work = Workstation::new();
    work.succeeds(&format!("mainstay tls init --client alice,bob; {KEEP_FIRST}")).await;
    work.succeeds("mainstay tls revoke --name alice; mainstay tls init --dir new").await;
    work.succeeds(
        "cat new/ca.crt >> tls/ca.crt; cp new/ca.key tls; mainstay tls revoke new/node.crt",
    )
    .await;
    assert!(!is_accepted(&work, "first") && is_accepted(&work, "tls/bob"));

    // The new authority cannot revoke bob's first certificate, so it does not claim to.
    work.succeeds("mainstay tls issue --client bob").await;
    work.refuses("mainstay tls revoke --name bob", "would still be accepted").await;
    work.succeeds("cp new/ca.crt tls; mainstay tls revoke --name bob").await;
}

#[tokio::test]
async fn no_file_is_replaced_by_another_identity_and_root_is_issued_only_on_request() {
    let work = Workstation::new();
    work.succeeds("mainstay tls init --client alice n1=10.0.0.1").await;
    let alice = work.text("tls/client.crt");
    work.succeeds("mainstay tls init n2=10.0.0.2").await;
    assert!(!work.succeeds("mainstay tls list").await.contains("root"));
    work.succeeds("mainstay tls issue --client root").await;
    assert!(work.text("tls/client.crt") == alice && work.file("tls/root.crt").exists());
    for (arguments, words) in [
        ("--client bob,ca", "authority's own files"),
        ("ca=10.0.0.9", "authority's own files"),
        ("--client bob,n1", "belongs to the node \"n1\""),
        ("--client bob,client", "belongs to the user \"alice\""),
        ("root=10.0.0.9", "for the administrator"),
        ("--client ''", "not empty"),
        ("", "No certificate was issued"),
        ("--client ../x", "no slash"),
    ] {
        work.refuses(&format!("mainstay tls issue {arguments}"), words).await;
    }
}

#[tokio::test]
async fn only_init_creates_an_authority_and_only_its_own_certificates_are_revoked() {
    let work = Workstation::new();
    assert!(work.succeeds("mainstay tls init").await.contains("A new authority"));
    assert!(work.succeeds("mainstay tls init").await.contains("The existing authority"));
    for command in ["issue n1=10.0.0.1", "revoke tls/client.crt", "list"] {
        work.refuses(&format!("mainstay tls {command} --dir tsl"), "has no certificate authority")
            .await;
    }
    work.succeeds("mainstay tls init --dir other").await;
    work.refuses("mainstay tls revoke tls/node.crt other/client.crt", "is no certificate that")
        .await;
    work.succeeds("mainstay tls revoke").await;
    work.refuses("mainstay tls revoke", "nothing was revoked").await;
    work.refuses("mainstay tls revoke --name root,alcie", "no certificate for \"alcie\"").await;
}
