//! Tests the manual's configuration of HAProxy in front of two sites.

use std::{fs, path::Path};

use mainstay_tests::{Client, Process, RunbookRunner, find_program, free_port, or_skip, until};

use super::sites::sites;

/// The first letter of each site's servers in the manual, and the node that stands for them.
const SITES: [(char, &str); 2] = [('n', "n1"), ('b', "n2")];

struct Haproxy {
    process: Process,
    url: String,
    statistics: Client,
}

impl Haproxy {
    fn start(program: &Path, runner: &RunbookRunner, section: &str) -> Self {
        let (port, statistics) = (free_port(), free_port());
        let here = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["bind", _address] => format!("bind 127.0.0.1:{port}\n"),
            ["server", name, _address] => {
                let site = SITES.iter().find(|(letter, _node)| name.starts_with(*letter));
                let node = runner.client(site.expect("the server belongs to a site").1);
                format!("server {name} {}\n", node.url().trim_start_matches("http://"))
            }
            ["server", ..] => panic!("the address in {line:?} is not replaced"),
            _ => format!("{line}\n"),
        };
        let configuration = format!(
            "global\n maxconn 100\n{}frontend statistics\n bind 127.0.0.1:{statistics}\n \
             mode http\n timeout client 1m\n stats uri /\n",
            section.lines().map(here).collect::<String>()
        );
        let file = runner.file(&format!("haproxy-{port}.cfg"));
        fs::write(&file, configuration).expect("is written");
        let (words, log) =
            (["-db", "-f", file.to_str().expect("is text")], file.with_extension("log"));
        Self {
            process: Process::start(program, words, &log, &log),
            url: format!("http://127.0.0.1:{port}"),
            statistics: Client::new(&format!("http://127.0.0.1:{statistics}")),
        }
    }

    /// Waits until the checks have found the servers of this site up, and all others down.
    async fn finds_primary(&self, site: char) {
        until(&format!("HAProxy to use only site {site}"), async || {
            let table = self.statistics.request("GET", "/;csv").send().await;
            let table =
                table.map_err(|error| format!("{error}: {}", self.process.stderr()))?.text();
            let rows: Vec<Vec<&str>> = table.lines().map(|row| row.split(',').collect()).collect();
            let status = rows[0].iter().position(|name| *name == "status").expect("is a column");
            let mut servers =
                rows.iter().filter(|row| row[0] == "mainstay" && !row[1].ends_with("END"));
            let wanted = |name: &str| if name.starts_with(site) { "UP" } else { "DOWN" };
            let is_settled = servers.all(|row| row[status] == wanted(row[1]));
            if is_settled { Ok(()) } else { Err(self.process.stderr()) }
        })
        .await;
    }

    /// Writes on twice as many new connections as there are servers.
    async fn sends_every_write_to(&self, primary: &Client) {
        let own = primary.request("GET", "/v1/node").response().await;
        for _connection in 0..12 {
            until("a write through HAProxy", async || {
                let response = Client::new(&self.url).put("k", "v").send().await;
                let response = response.map_err(|error| error.to_string())?;
                assert_eq!(response.number("mainstay-member-id"), own.number("mainstay-member-id"));
                if response.status == 200 { Ok(()) } else { Err(response.text()) }
            })
            .await;
        }
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn haproxy_follows_the_primary_as_the_manual_configures_it_and_with_its_default_method() {
    let Some(program) = or_skip(find_program("HAPROXY", "haproxy")) else { return };
    let manual = include_str!("../../../../docs/operate/second-site.md");
    let (_before, rest) =
        manual.split_once("```haproxy\n").expect("the manual has a configuration");
    let (section, _after) = rest.split_once("```").expect("it ends");
    let with_default_method = section.replace("httpchk GET ", "httpchk ");
    assert_ne!(section, with_default_method);

    let runner = sites("").await;
    let balancers = [section, &with_default_method].map(|it| Haproxy::start(&program, &runner, it));
    let lead_to = async |(site, node)| {
        for balancer in &balancers {
            balancer.finds_primary(site).await;
            balancer.sends_every_write_to(&runner.client(node)).await;
        }
    };
    lead_to(SITES[0]).await;
    runner.succeeds("mainstay dr switchover").await;
    lead_to(SITES[1]).await;
}
