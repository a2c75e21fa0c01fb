//! Tests the web console in a real browser.

use std::{io, path::PathBuf};

use mainstay_tests::{
    Browser, Cluster, CommandLine, S3Server, Signal, or_skip, temporary_directory, until,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, copy_bidirectional},
    net::{TcpListener, TcpStream},
};

use crate::{
    PROGRAM,
    cluster::{disaster_recovery::archive::archived, security::users::enable_for_root_and_ann},
};

/// A key that would run a script if a page interpreted it as markup.
const HOSTILE: &str = "<img src=x onerror=document.title='owned'>";

const ADMINISTER: &str = "--console-access=administer";

#[tokio::test]
#[ignore = "second tier"]
async fn the_open_console_follows_the_loss_of_the_leader_and_keys_stay_text() {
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
    let before = cluster[leader].plan.name.clone();
    shows(&browser, "#picture .leads", &before).await;
    assert_eq!(browser.value("document.querySelectorAll('#picture .node').length").await, 3);

    // The open page updates without a reload, and keeps the focus.
    browser.activate_by_keyboard(".chart").await;
    shows(&browser, "#tip", "commits").await;
    cluster[leader].kill().await;
    shows(&browser, "#verdict[data-state=member_down] h1", &before).await;
    shows(&browser, "#verdict .advice", "What to do").await;
    shows(&browser, "#picture .critical", &before).await;
    shows(&browser, "#picture .leads", "Leader").await;
    shows(&browser, "#latest", &format!("{before} stopped answering")).await;
    shows(&browser, ".chart:last-child .legend", "silent").await;
    assert_eq!(browser.value("document.activeElement.matches('.chart')").await, true);
    save_screenshot(&browser, "overview.png").await;
    browser.go(&format!("{url}/console/events?kind=elections")).await;
    shows(&browser, "#events", "became the leader").await;

    browser.go(&format!("{url}/console/keys")).await;
    shows(&browser, "#list", HOSTILE).await;
    browser.activate_by_keyboard("#list .leaf").await;
    shows(&browser, "#value pre", "<script>alert(1)</script>").await;
    let link = browser.value("document.querySelector('#download').getAttribute('href')").await;
    let link = format!("/console/{}", link.as_str().expect("there is a link"));
    let download = cluster[other].client().request("GET", &link).response().await;
    assert_eq!(download.text(), "<script>alert(1)</script>");
    assert_eq!(download.header("content-disposition"), "attachment");
    save_screenshot(&browser, "keys.png").await;
    assert_eq!(browser.value("document.images.length").await, 0);
    assert_eq!(browser.value("document.title.startsWith('Keys')").await, true);

    browser.go(&format!("{url}/console/admin")).await;
    browser.activate_by_keyboard("#read_only + button").await;
    shows(&browser, "#verdict", "Writes would be refused").await;
    save_screenshot(&browser, "admin.png").await;
    browser.activate_by_keyboard("#confirm").await;
    shows(&browser, "#verdict", "Read-only mode is on").await;
    assert_eq!(browser.logged_errors().await, Vec::<String>::new());

    browser.go(&format!("{url}/")).await;
    // The script shows this button once it runs; a stopped node could not send it any more.
    shows(&browser, "#picture .leads", "Leader").await;
    shows(&browser, "#live:not([hidden])", "Live").await;
    cluster[other].signal(Signal::Stop);
    shows(&browser, "#connection", "This node has not answered").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_user_logs_in_below_a_path_and_reads_its_keys_without_a_quorum() {
    let Some(browser) = or_skip(Browser::open().await) else { return };
    let mut cluster = Cluster::planned(PROGRAM, 2).await;
    cluster[0].plan.extra.push("--cluster-name=staging".to_owned());
    cluster.start_all();
    cluster.serves().await;
    enable_for_root_and_ann(cluster[0].client()).await;
    let url = proxy(&cluster[0].plan.url()).await;
    let get = ["get", "app/a", "--user", "ann:secret", "--endpoints", &url];
    CommandLine::new(PROGRAM).run(&get).await.expect_exit(0);
    cluster[1].kill().await;

    browser.go(&format!("{url}/")).await;
    log_in(&browser, "ann", "wrong").await;
    shows(&browser, "#login [role=alert]", "password").await;
    log_in(&browser, "ann", "secret").await;
    shows(&browser, "#verdict[data-state=no_quorum]", "What to do").await;
    shows(&browser, "#cluster", "staging").await;
    shows(&browser, "#user", "ann").await;
    // The style has arrived, and scripts cannot read the cookie.
    assert_eq!(browser.value("getComputedStyle(document.body).margin").await, "0px");
    assert_eq!(browser.value("document.cookie").await, "");

    let closed = "document.querySelectorAll('nav a[href=admin], nav a[href=leases]').length";
    assert_eq!(browser.value(closed).await, 0);
    browser.activate_by_keyboard("nav a[href=keys]").await;
    shows(&browser, "#list", "the prefix app/").await;
    browser.activate_by_keyboard("#list a").await;
    shows(&browser, "#list .leaf", "a").await;
    shows(&browser, "#stale", "out of date").await;
    browser.go(&format!("{url}/console/admin")).await;
    shows(&browser, "#error", "This page needs the role root").await;

    browser.activate_by_keyboard("#user button").await;
    shows(&browser, "#login", "Log in").await;
    browser.go(&format!("{url}/console/members")).await;
    shows(&browser, "#login", "Log in").await;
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
    let revision = reading.put("a", "1").response().await.expect_status(200).revision();
    expect_output("POST", "read_only=true", "Read-only mode is on").await;
    // A dry run is refused for the same reasons as the command.
    expect_output("GET", &format!("compact={revision}"), "This would be refused").await;
    expect_output("POST", &format!("compact={revision}"), "The command failed").await;
    allowing.put("a", "2").response().await.expect_problem(503, "read_only");
}

/// A cluster of one node whose console carries commands out.
async fn administered() -> Cluster {
    let mut cluster = Cluster::planned(PROGRAM, 1).await;
    cluster[0].plan.extra.push(ADMINISTER.to_owned());
    cluster.start_all();
    cluster.serves().await;
    cluster
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_page_with_selected_text_stays_current_and_a_paused_one_says_since_when() {
    let Some(browser) = or_skip(Browser::open().await) else { return };
    let cluster = administered().await;
    browser.go(&format!("{}/console/keys", cluster[0].plan.url())).await;
    shows(&browser, "#live:not([hidden])", "Live").await;
    browser.value("getSelection().selectAllChildren(document.querySelector('h1'))").await;
    cluster[0].client().put("written-later", "1").response().await.expect_status(200);
    shows(&browser, "#list", "written-later").await;
    assert_eq!(browser.value("getSelection().toString()").await, "Keys");
    browser.activate_by_keyboard("#live").await;
    shows(&browser, "#live", "Paused since 20").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_branch_opens_in_place_and_an_update_leaves_the_focus_on_its_key() {
    let Some(browser) = or_skip(Browser::open().await) else { return };
    let cluster = administered().await;
    let put = async |key| {
        cluster[0].client().put(key, "1").response().await.expect_status(200).revision()
    };
    put("m/inside").await;
    browser.go(&format!("{}/console/keys", cluster[0].plan.url())).await;
    shows(&browser, "#live:not([hidden])", "Live").await;
    browser.activate_by_keyboard("a[href$='=m/']").await;
    shows(&browser, "#list", "inside").await;
    put("l/before").await;
    shows(&browser, "#list", "l/").await;
    let focused = browser.value("document.activeElement.querySelector('span').textContent").await;
    assert_eq!(focused, "m/");
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_live_page_says_so_when_its_login_has_ended() {
    let Some(browser) = or_skip(Browser::open().await) else { return };
    let cluster = administered().await;
    enable_for_root_and_ann(cluster[0].client()).await;
    let url = cluster[0].plan.url();
    browser.go(&format!("{url}/console/overview")).await;
    log_in(&browser, "ann", "secret").await;
    shows(&browser, "#live:not([hidden])", "Live").await;
    let delete =
        ["user", "delete", "ann", "--user", "root:top", "--endpoints", &url, "--timeout", "1m"];
    CommandLine::new(PROGRAM).run(&delete).await.expect_exit(0);
    shows(&browser, "#login [role=alert]", "Your login has ended").await;
    log_in(&browser, "root", "top").await;
    shows(&browser, "#verdict", "writes").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_double_click_and_a_reload_show_the_result_of_the_first_submission() {
    let Some(browser) = or_skip(Browser::open().await) else { return };
    let cluster = administered().await;
    let revision = cluster[0].client().put("a", "1").response().await.expect_status(200).revision();
    browser.go(&format!("{}/console/admin?compact={revision}", cluster[0].plan.url())).await;
    // The first click has reached the node when the second one replaces its request.
    let twice = "(form => fetch(form.action, { method: 'POST' }).then(() => form.submit()))\
                 (document.querySelector('#confirm').form)";
    browser.value(twice).await;
    shows(&browser, "#verdict", "The history begins").await;
    browser.value("(document.querySelector('#verdict').remove(), location.reload())").await;
    shows(&browser, "#verdict", "The history begins").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_recovery_page_shows_an_archive_in_s3_and_none_of_its_credentials() {
    let Some(browser) = or_skip(Browser::open().await) else { return };
    let directory = temporary_directory();
    let Some(server) = or_skip(S3Server::start(directory.path(), "backups").await) else { return };
    let endpoint = server.url();
    let mut cluster = archived(1, |_directory| format!("s3://backups/c?endpoint={endpoint}")).await;
    cluster[0].plan.prelude = format!(
        "export AWS_ACCESS_KEY_ID=hunter1 AWS_SECRET_ACCESS_KEY=hunter2 AWS_ENDPOINT_URL={endpoint}"
    );
    cluster.start_all();
    cluster.serves().await;
    browser.go(&format!("{}/console/recovery", cluster[0].plan.url())).await;
    shows(&browser, "#archive", "Restorable window").await;
    shows(&browser, "#archive header", "s3://backups/c").await;
    cluster[0].client().request("POST", "/v1/backup/drills").response().await;
    shows(&browser, "#drills", "newest").await;
    assert!(!browser.text("body").await.contains("hunter"));
    browser.activate_by_keyboard("a[href=backups]").await;
    shows(&browser, "#bases tbody", "20").await;
    browser.go(&format!("{}/console/recovery", cluster[0].plan.url())).await;
    drop(server);
    cluster[0].client().put("not", "archived").response().await;
    shows(&browser, "#archive .note.critical", "s3://backups").await;
}

#[tokio::test]
async fn the_pages_list_the_queue_of_a_lock_and_find_any_key() {
    let cluster = administered().await;
    let (client, url) = (cluster[0].client(), cluster[0].plan.url());
    let page = async |address: &str, wanted: &str| {
        until(wanted, async || {
            let page = client.request("GET", &format!("/console/{address}")).response().await;
            Some(page.text().to_owned())
                .filter(|text| text.contains(wanted))
                .ok_or(page.text().to_owned())
        })
        .await
    };
    let (commands, mut programs) = (CommandLine::new(PROGRAM), Vec::new());
    for (name, shown) in [("zoe", ">zoe"), ("max", "1. max"), ("abe", "2. abe")] {
        programs.push(commands.start(&["elect", "boss", "--value", name, "--endpoints", &url]));
        page("leases", shown).await;
    }

    let long = format!("Ärger/{}", "я".repeat(2_000));
    commands.run(&["put", &long, "found", "--endpoints", &url]).await.expect_exit(0);
    let results = page("keys?search=%C3%A4rger", "1 key found").await;
    let link = results.split("href=\"keys?key=").nth(1).and_then(|rest| rest.split('"').next());
    let query = link.expect("the key has a link").replace("&amp;", "&");
    page(&format!("keys?key={query}"), "<code>found</code>").await;
}

async fn log_in(browser: &Browser, name: &str, password: &str) {
    shows(browser, "#login", "Log in").await;
    for (field, text) in [("name", name), ("password", password)] {
        browser.value(&format!("document.getElementById('{field}').value = '{text}'")).await;
    }
    browser.activate_by_keyboard("#login button").await;
}

/// Serves the node at `url` below a path, one request for each connection; returns its own URL.
async fn proxy(url: &str) -> String {
    async fn pass(client: TcpStream, address: String) -> io::Result<()> {
        let (mut client, mut line) = (BufReader::new(client), String::new());
        client.read_line(&mut line).await?;
        let Some((method, rest)) = line.split_once(" /below/") else { return Ok(()) };
        let mut node = TcpStream::connect(address).await?;
        node.write_all(format!("{method} /{rest}Connection: close\r\n").as_bytes()).await?;
        copy_bidirectional(&mut client, &mut node).await.map(drop)
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("there is a free port");
    let own = listener.local_addr().expect("is bound");
    let address = url.trim_start_matches("http://").to_owned();
    tokio::spawn(async move {
        while let Ok((client, _from)) = listener.accept().await {
            tokio::spawn(pass(client, address.clone()));
        }
    });
    format!("http://{own}/below")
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
