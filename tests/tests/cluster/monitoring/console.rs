//! Tests the web console in a real browser.

use std::path::PathBuf;

use mainstay_tests::{Browser, Cluster, Signal, or_skip, until};

use crate::PROGRAM;

/// A key that would run a script if a page interpreted it as markup.
const HOSTILE: &str = "<img src=x onerror=document.title='owned'>";

const ADMINISTER: &str = "--console-access=administer";

#[tokio::test]
async fn the_console_says_who_leads_and_why_and_keys_stay_text() {
    let Some(browser) = or_skip(Browser::open().await) else { return };
    let mut cluster = Cluster::planned(PROGRAM, 3).await;
    for at in 0..3 {
        cluster[at].plan.extra.push(ADMINISTER.to_owned());
    }
    cluster.start_all();
    cluster.serves().await;
    let leader = cluster.leader().await;
    let other = cluster.others(leader)[0];
    let url = cluster[other].plan.url();
    cluster[other].client().put(HOSTILE, "<script>alert(1)</script>").response().await;

    browser.go(&format!("{url}/")).await;
    shows(&browser, "#verdict h1", "One more node may fail").await;
    let before = format!("{} leads", cluster[leader].plan.name);
    shows(&browser, "#leader h2", &before).await;
    assert_eq!(browser.value("document.querySelectorAll('#members tbody tr').length").await, 3);

    // The open page updates without a reload.
    cluster[leader].kill().await;
    until("the next leader on the page", async || {
        let leads = browser.text("#leader h2").await;
        let verdict = browser.text("#verdict h1").await;
        let is_next = leads.ends_with(" leads") && leads != before;
        let is_reported = verdict == "The next failure stops writes";
        if is_next && is_reported { Ok(()) } else { Err(format!("{leads}; {verdict}")) }
    })
    .await;
    shows(&browser, "#leader p", "in term").await;
    shows(&browser, "#leader p", "leader").await;
    shows(&browser, "#members tr.fail", "does not answer").await;
    shows(&browser, "#reliability", "of the error budget is left").await;
    save_screenshot(&browser, "overview.png").await;

    browser.go(&format!("{url}/console/keys")).await;
    until("the key", async || {
        let keys = browser.text("#list").await;
        if keys.contains(HOSTILE) { Ok(()) } else { Err(keys) }
    })
    .await;
    browser.activate_by_keyboard("#list button").await;
    until("the value", async || {
        let value = browser.text("#detail pre").await;
        if value == "<script>alert(1)</script>" { Ok(()) } else { Err(value) }
    })
    .await;
    save_screenshot(&browser, "keys.png").await;
    assert_eq!(browser.value("document.images.length").await, 0);
    assert_eq!(browser.value("document.title").await, "Keys – Mainstay");

    browser.go(&format!("{url}/console/admin")).await;
    browser.activate_by_keyboard("#read_only + button").await;
    shows(&browser, "#verdict", "Writes would be refused").await;
    save_screenshot(&browser, "admin.png").await;
    browser.activate_by_keyboard("#confirm").await;
    shows(&browser, "#verdict", "Read-only mode is on").await;
    assert_eq!(browser.logged_errors().await, Vec::<String>::new());

    browser.go(&format!("{url}/")).await;
    cluster[other].signal(Signal::Stop);
    shows(&browser, "#connection", "This node has not answered").await;
}

#[tokio::test]
async fn a_command_has_a_dry_run_and_is_carried_out_only_where_the_option_allows_it() {
    let mut cluster = Cluster::planned(PROGRAM, 3).await;
    cluster[0].plan.extra.push(ADMINISTER.to_owned());
    cluster.start_all();
    cluster.serves().await;
    let (allowing, reading) = (cluster[0].client(), cluster[1].client());
    let expect_output = async |method: &str, command: &str, wanted: &str| {
        until(wanted, async || {
            let page =
                allowing.request(method, &format!("/console/admin?{command}")).response().await;
            let page = String::from_utf8_lossy(&page.body).into_owned();
            if page.contains(wanted) { Ok(()) } else { Err(page) }
        })
        .await;
    };
    let path = "/console/admin?read_only=true";
    expect_output("GET", "read_only=true", "mainstay read-only on").await;
    reading.request("POST", path).response().await.expect_problem(403, "not_permitted");
    let foreign = allowing.request("POST", path).header("origin", "http://other.example");
    foreign.response().await.expect_problem(403, "foreign_origin");
    let written = reading.put("a", "nothing has happened").response().await;
    let revision = written.expect_status(200).revision();

    expect_output("GET", "compact=999", "This would be refused").await;
    expect_output("GET", &format!("compact={revision}"), "could no longer be read").await;
    expect_output("POST", &format!("compact={revision}"), "The history begins").await;
    let next = cluster.others(cluster.leader().await)[0];
    let id = cluster[next].client().get("a").response().await.number("Mainstay-Member-Id");
    expect_output("GET", &format!("remove={id}"), "This would be refused").await;
    expect_output("GET", &format!("leader={id}"), "would lead").await;
    expect_output("POST", &format!("leader={id}"), " leads").await;
    expect_output("POST", "read_only=true", "Read-only mode is on").await;
    allowing.put("a", "2").response().await.expect_problem(503, "read_only");
}

/// Waits until an element contains a text.
async fn shows(browser: &Browser, selector: &str, wanted: &str) {
    until(wanted, async || {
        let text = browser.text(selector).await;
        if text.contains(wanted) { Ok(()) } else { Err(text) }
    })
    .await;
}

/// Saves a screenshot if `MAINSTAY_TEST_PICTURES` names a directory.
async fn save_screenshot(browser: &Browser, name: &str) {
    if let Some(directory) = std::env::var_os("MAINSTAY_TEST_PICTURES") {
        browser.save_screenshot(&PathBuf::from(directory).join(name)).await;
    }
}
