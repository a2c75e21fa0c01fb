//! Tests that `config check` refuses what `serve` refuses, and leaves nothing behind.

use std::{fs, net::TcpListener};

use mainstay_tests::{Cluster, CommandLine, free_port, temporary_directory};

use crate::{PROGRAM, cluster::cli::refused_starts::assert_refused};

const USAGE: i32 = 2;

#[tokio::test]
async fn a_file_with_which_a_node_does_not_start_is_refused_with_the_cause() {
    let commands = CommandLine::new(PROGRAM);
    let directory = temporary_directory();
    let (at, peer) = (directory.path().display(), free_port());
    let taken = TcpListener::bind("127.0.0.1:0").expect("the system has a port");
    let taken = taken.local_addr().expect("it is bound");
    let file = format!("{at}/n1.toml");
    let sound = format!(
        "name = 'n1'\nclient_addr = '127.0.0.1:{}'\npeer_addr = '127.0.0.1:{peer}'\n\
         bootstrap = ['n1=127.0.0.1:{peer}']\n",
        free_port()
    );
    let data = format!("data_dir = '{at}/data/n1'\n");
    fs::write(&file, format!("{sound}{data}audit_log = '{at}/audit.log'")).expect("is written");
    commands.run(&["config", "check", &file]).await.expect_exit(0);
    assert_eq!(fs::read_dir(&directory).expect("is listed").count(), 1, "nothing was created");

    for (options, cause) in [
        (format!("{data}cert_file = '{at}/no.crt'\nkey_file = '{at}/no.key'"), "/no."),
        (
            format!("{data}webhook_urls = ['http://{taken}/']\nwebhook_secret_file = '{at}/none'"),
            "webhook_secret_file",
        ),
        (format!("{data}audit_log = '{at}/none/audit.log'"), "audit log"),
        (format!("{data}metrics_addr = '{taken}'"), "is in use"),
        (format!("data_dir = '{file}'"), "is not a directory"),
    ] {
        fs::write(&file, format!("{sound}{options}")).expect("is written");
        assert_refused(&commands.run(&["config", "check", &file]).await, USAGE, &[cause]);
        commands.run(&["config", "check", "--options-only", &file]).await.expect_exit(0);
        let served = commands.run(&["serve", "--config", &file]).await;
        assert!(served.exit != 0 && served.stderr.contains(cause), "{served:?}");
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_file_of_a_running_node_is_valid_unless_it_names_another_node() {
    let (cluster, commands) = (Cluster::one(PROGRAM).await, CommandLine::new(PROGRAM));
    let (plan, file) = (&cluster[0].plan, commands.directory().join("n1.toml"));
    let check = async |name: &str| {
        let (data, peer) = (plan.data_dir.display(), plan.peer_address());
        let options = format!("name = '{name}'\ndata_dir = '{data}'\npeer_addr = '{peer}'");
        fs::write(&file, options).expect("is written");
        commands.run(&["config", "check", file.to_str().expect("is text")]).await
    };
    check(&plan.name).await.expect_exit(0);
    assert_refused(&check("other").await, USAGE, &[&plan.name, "other"]);
}
