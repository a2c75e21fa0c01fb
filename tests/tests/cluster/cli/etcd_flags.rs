//! Starts the program under the name `etcd`, with the flags, variables and files of the programs
//! that start etcd. Only ports, hosts and paths differ from theirs.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::{fs::symlink, net::UnixDatagram},
    path::Path,
};

use mainstay_tests::{
    Client, ClusterPermit, CommandLine, CommandOutput, Process, Signal, cluster_permit, free_port,
    until,
};
use serde_json::json;

use crate::{PROGRAM, cluster::cli::refused_starts::assert_refused};

const USAGE: i32 = 2;

/// A directory with the link `etcd` and certificates, in which processes are started.
struct Machine {
    commands: CommandLine,
    /// The free port for each placeholder in a text.
    ports: BTreeMap<&'static str, u16>,
    _permit: ClusterPermit,
}

impl Machine {
    async fn new() -> Self {
        let (permit, commands) = (cluster_permit().await, CommandLine::new(PROGRAM));
        symlink(PROGRAM, commands.directory().join("etcd")).expect("is linked");
        let tls = commands.directory().join("tls").display().to_string();
        commands.run(&["tls", "init", "--dir", &tls, "n1=127.0.0.1"]).await.expect_exit(0);
        let names = ["@client", "@other", "@peer", "@probes", "@second", "@third"];
        Self { commands, ports: names.map(|name| (name, free_port())).into(), _permit: permit }
    }

    fn filled(&self, text: &str) -> String {
        let text = text.replace("@dir", &self.commands.directory().display().to_string());
        self.ports.iter().fold(text, |text, (name, port)| text.replace(name, &port.to_string()))
    }

    /// Starts `line`, which has variables, a program and its flags, with no other variable.
    fn start(&self, line: &str) -> Process {
        let directory = self.commands.directory();
        let script = format!("cd '{}' && exec env -i \"$@\"", directory.display());
        let line = self.filled(line);
        let words = ["-c", &script, "sh"].into_iter().chain(line.split_whitespace());
        let number = fs::read_dir(directory).expect("lists").count();
        let [stdout, stderr] =
            ["out", "err"].map(|name| directory.join(format!("{number}.{name}")));
        Process::start(Path::new("/bin/sh"), words, &stdout, &stderr)
    }

    async fn run(&self, line: &str) -> CommandOutput {
        let mut process = self.start(line);
        let exit = process.exit_code().await;
        CommandOutput { exit, stdout: process.stdout(), stderr: process.stderr() }
    }

    /// Waits until `path` at the port of the placeholder `port` responds with 200.
    async fn probe(&self, node: &mut Process, port: &str, path: &str) {
        let client = Client::new(&self.filled(&format!("http://127.0.0.1:{port}")));
        until(path, async || {
            assert!(node.ended().is_none(), "{}", node.stderr());
            match client.request("GET", path).send().await {
                Ok(response) if response.status == 200 => Ok(()),
                other => Err(format!("{:?}: {}", other.map(|it| it.text()), node.stderr())),
            }
        })
        .await;
    }

    /// Runs a command of Mainstay against `url` until it succeeds, and returns its output.
    async fn command(&self, node: &mut Process, url: &str, command: &str) -> String {
        let tls = "--cacert @dir/tls/ca.crt --cert @dir/tls/client.crt --key @dir/tls/client.key";
        let tls = if url.starts_with("https") { tls } else { "" };
        let line = self.filled(&format!("--endpoints {url} {tls} {command}"));
        until(command, async || {
            assert!(node.ended().is_none(), "{}", node.stderr());
            let done = self.commands.run(&line.split_whitespace().collect::<Vec<_>>()).await;
            if done.exit == 0 { Ok(done.stdout) } else { Err(done.stderr + &node.stderr()) }
        })
        .await
    }

    /// Requires that `url` refuses a client without a certificate.
    async fn demands_certificates(&self, url: &str) {
        let line = self.filled(&format!("--endpoints {url} --cacert @dir/tls/ca.crt get k"));
        let done = self.commands.run(&line.split_whitespace().collect::<Vec<_>>()).await;
        assert!(done.exit != 0 && done.stderr.contains("certificate"), "{done:?}");
    }
}

const PLAIN: &str = "http://127.0.0.1:@client";
const SECURED: &str = "https://127.0.0.1:@client";

#[tokio::test]
async fn the_command_line_of_kubeadm_starts_a_node_and_restarts_it_with_its_data() {
    let machine = Machine::new().await;
    let line = "./etcd --advertise-client-urls=https://127.0.0.1:@client --cert-file=tls/n1.crt
        --client-cert-auth=true --data-dir=data --feature-gates=InitialCorruptCheck=true
        --initial-advertise-peer-urls=https://127.0.0.1:@peer
        --initial-cluster=cp1=https://127.0.0.1:@peer --key-file=tls/n1.key
        --listen-client-urls=https://127.0.0.1:@other,https://127.0.0.1:@client
        --listen-metrics-urls=http://127.0.0.1:@probes --listen-peer-urls=https://127.0.0.1:@peer
        --name=cp1 --peer-cert-file=tls/n1.crt --peer-client-cert-auth=true
        --peer-key-file=tls/n1.key --peer-trusted-ca-file=tls/ca.crt --snapshot-count=10000
        --trusted-ca-file=tls/ca.crt --watch-progress-notify-interval=5s";
    let mut node = machine.start(line);
    machine.probe(&mut node, "@probes", "/livez").await;
    machine.probe(&mut node, "@probes", "/readyz").await;
    machine.command(&mut node, SECURED, "put k v").await;
    machine.demands_certificates(SECURED).await;
    node.signal(Signal::Terminate);
    assert_eq!(node.exit_code().await, 0);
    assert!(node.stderr().contains("ignored --snapshot-count: "), "{}", node.stderr());

    // The spelling before kubeadm 1.34.
    let older = line.replace("--watch", "--experimental-watch").replace(
        "--feature-gates=InitialCorruptCheck=true",
        "--experimental-initial-corrupt-check=true",
    );
    let mut node = machine.start(&older);
    assert_eq!(machine.command(&mut node, "https://127.0.0.1:@other", "get k").await, "v\n");
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_variables_of_kubespray_start_a_node_whose_state_later_becomes_existing() {
    let machine = Machine::new().await;
    let line = "ETCD_DATA_DIR=data ETCD_ADVERTISE_CLIENT_URLS=https://127.0.0.1:@client
        ETCD_INITIAL_ADVERTISE_PEER_URLS=https://127.0.0.1:@peer ETCD_INITIAL_CLUSTER_STATE=new
        ETCD_METRICS=basic ETCD_ELECTION_TIMEOUT=5000 ETCD_HEARTBEAT_INTERVAL=250
        ETCD_LISTEN_CLIENT_URLS=https://127.0.0.1:@client,https://127.0.0.1:@other
        ETCD_INITIAL_CLUSTER_TOKEN=k8s_etcd ETCD_LISTEN_PEER_URLS=https://127.0.0.1:@peer
        ETCD_NAME=etcd1 ETCD_PROXY=off ETCD_INITIAL_CLUSTER=etcd1=https://127.0.0.1:@peer
        ETCD_AUTO_COMPACTION_RETENTION=8 ETCD_SNAPSHOT_COUNT=100000 ETCD_ENABLE_V2=true
        ETCD_QUOTA_BACKEND_BYTES=2147483648 ETCD_MAX_REQUEST_BYTES=1572864 ETCD_LOG_LEVEL=info
        ETCD_MAX_SNAPSHOTS=5 ETCD_MAX_WALS=5 ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK=True
        ETCD_CIPHER_SUITES=TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_128_GCM_SHA256
        ETCD_TRUSTED_CA_FILE=tls/ca.crt ETCD_CERT_FILE=tls/n1.crt ETCD_KEY_FILE=tls/n1.key
        ETCD_CLIENT_CERT_AUTH=true ETCD_PEER_TRUSTED_CA_FILE=tls/ca.crt
        ETCD_PEER_CERT_FILE=tls/n1.crt ETCD_PEER_KEY_FILE=tls/n1.key
        ETCD_PEER_CLIENT_CERT_AUTH=True ETCDCTL_API=3 ./etcd";
    let existing = line.replace("STATE=new", "STATE=existing");
    // There is no cluster to join yet, and none may be created.
    assert_refused(&machine.run(&existing).await, 1, &["empty", "--initial-cluster-state"]);

    let mut node = machine.start(line);
    machine.command(&mut node, SECURED, "put k v").await;
    machine.demands_certificates(SECURED).await;
    drop(node);
    let mut node = machine.start(&existing);
    assert_eq!(machine.command(&mut node, SECURED, "get k").await, "v\n");
}

const RKE2: &str = "advertise-client-urls: https://127.0.0.1:@client
client-transport-security:
  cert-file: @dir/tls/n1.crt
  client-cert-auth: true
  key-file: @dir/tls/n1.key
  trusted-ca-file: @dir/tls/ca.crt
data-dir: @dir/db
election-timeout: 5000
experimental-initial-corrupt-check: true
experimental-watch-progress-notify-interval: 5000000000
heartbeat-interval: 500
initial-advertise-peer-urls: https://127.0.0.1:@peer
initial-cluster: server-1-0a1b2c3d=https://127.0.0.1:@peer
initial-cluster-state: new
listen-client-http-urls: https://127.0.0.1:@other
listen-client-urls: https://127.0.0.1:@client
listen-metrics-urls: http://127.0.0.1:@probes
listen-peer-urls: https://127.0.0.1:@second,https://127.0.0.1:@peer
log-outputs:
- stderr
logger: zap
name: server-1-0a1b2c3d
peer-transport-security:
  cert-file: @dir/tls/n1.crt
  client-cert-auth: true
  key-file: @dir/tls/n1.key
  trusted-ca-file: @dir/tls/ca.crt
snapshot-count: 10000
socket-options:
  reuse-address: true
  reuse-port: true
";

#[tokio::test]
#[ignore = "second tier"]
async fn the_file_of_rke2_starts_a_node_from_its_data_directory_also_for_a_cluster_reset() {
    let machine = Machine::new().await;
    let file = machine.commands.directory().join("db/config");
    fs::create_dir(machine.filled("@dir/db")).expect("is made");
    fs::write(&file, machine.filled(RKE2)).expect("is written");
    let mut node = machine.start("./etcd --config-file=db/config");
    machine.probe(&mut node, "@probes", "/health?serializable=true").await;
    machine.command(&mut node, SECURED, "put k v").await;
    machine.demands_certificates("https://127.0.0.1:@other").await;
    drop(node);

    fs::write(&file, machine.filled(RKE2) + "force-new-cluster: true\n").expect("is written");
    let mut node = machine.start("./etcd --config-file=db/config");
    assert_eq!(machine.command(&mut node, "https://127.0.0.1:@other", "get k").await, "v\n");
}

#[tokio::test]
#[ignore = "second tier"]
async fn envtest_finds_its_flag_in_the_help_and_starts_a_node() {
    let machine = Machine::new().await;
    let help = machine.run("./etcd --help").await;
    assert!(help.expect_exit(0).stdout.lines().any(|line| line.trim() == "--unsafe-no-fsync"));
    let mut node = machine.start(
        "./etcd --advertise-client-urls=http://127.0.0.1:@client --data-dir=data
        --listen-client-urls=http://127.0.0.1:@client --listen-peer-urls=http://localhost:0
        --unsafe-no-fsync=true",
    );
    machine.probe(&mut node, "@client", "/health").await;
    Client::new(&machine.filled(PLAIN)).put("k", "v").response().await.expect_status(200);
}

#[tokio::test]
#[ignore = "second tier"]
async fn kwok_reads_the_version_and_starts_a_node_that_advertises_the_unspecified_address() {
    let machine = Machine::new().await;
    let version = machine.run("./etcd --version").await;
    assert!(version.expect_exit(0).stdout.starts_with("etcd Version: 3.6."), "{version:?}");
    let mut node = machine.start(
        "./etcd --name=node0 --auto-compaction-retention=1 --quota-backend-bytes=8589934592
        --initial-advertise-peer-urls=http://0.0.0.0:@peer --listen-peer-urls=http://0.0.0.0:@peer
        --advertise-client-urls=http://0.0.0.0:@client --listen-client-urls=http://0.0.0.0:@client
        --initial-cluster=node0=http://0.0.0.0:@peer --data-dir=data",
    );
    machine.command(&mut node, PLAIN, "put k v").await;
}

/// The unit sets the first two variables, and `/etc/default/etcd` the others.
#[tokio::test]
#[ignore = "second tier"]
async fn the_unit_of_debian_starts_a_single_member_that_notifies_systemd() {
    let machine = Machine::new().await;
    let systemd = UnixDatagram::bind(machine.filled("@dir/notify")).expect("binds");
    systemd.set_nonblocking(true).expect("is set");
    let mut node = machine.start(
        "ETCD_NAME=host.example ETCD_DATA_DIR=etcd.d/default NOTIFY_SOCKET=@dir/notify
        ETCD_LISTEN_CLIENT_URLS=http://localhost:@client ETCD_LISTEN_PEER_URLS=http://localhost:@peer
        ETCD_ADVERTISE_CLIENT_URLS=http://localhost:@client ./etcd",
    );
    let mut message = [0; 256];
    // The first keeps systemd from ending a long conversion.
    for wanted in ["EXTEND_TIMEOUT_USEC=", "READY=1"] {
        let len = until("a notification", async || systemd.recv(&mut message)).await;
        assert!(message[..len].starts_with(wanted.as_bytes()), "{}", node.stderr());
    }
    machine.command(&mut node, PLAIN, "put k v").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_variables_of_bitnami_start_three_members_and_its_own_are_tolerated() {
    let machine = Machine::new().await;
    let clients = [free_port(), free_port(), free_port()];
    let mut nodes = Vec::new();
    for (at, peer) in ["@peer", "@second", "@third"].into_iter().enumerate() {
        let client = clients[at];
        nodes.push(machine.start(&format!(
            "ETCD_NAME=etcd-{at} ETCD_DATA_DIR=data-{at} ETCD_ON_K8S=yes ETCD_LOG_LEVEL=info
            ETCD_START_FROM_SNAPSHOT=no ETCD_DISASTER_RECOVERY=no ETCD_ROOT_PASSWORD=hunter2
            ETCD_CLUSTER_DOMAIN=etcd-headless ETCD_PORT=tcp://127.0.0.1:{client} ETCD_AUTO_TLS=false
            ETCD_SERVICE_HOST=127.0.0.1 ETCD_CERT_FILE= ETCD_CLIENT_CERT_AUTH=false
            ETCD_AUTH_TOKEN=jwt,priv-key=tls/n1.key,sign-method=ES256,ttl=10m
            ETCD_AUTO_COMPACTION_MODE=revision ETCD_AUTO_COMPACTION_RETENTION=1000
            ETCD_ADVERTISE_CLIENT_URLS=http://localhost:{client},http://127.0.0.1:{client}
            ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:{client} ETCD_LISTEN_PEER_URLS=http://0.0.0.0:{peer}
            ETCD_INITIAL_ADVERTISE_PEER_URLS=http://localhost:{peer} ETCD_INITIAL_CLUSTER_STATE=new
            ETCD_INITIAL_CLUSTER=etcd-0=http://localhost:@peer,etcd-1=http://localhost:@second,\
            etcd-2=http://localhost:@third, ETCD_INITIAL_CLUSTER_TOKEN=etcd-cluster-k8s
            MAINSTAY_ZONE=zone-{at} MAINSTAY_PROFILE=wan {PROGRAM} etcd"
        )));
    }
    let [first, _, last] = clients.map(|port| format!("http://127.0.0.1:{port}"));
    machine.command(&mut nodes[0], &first, "put k v").await;
    assert_eq!(machine.command(&mut nodes[2], &last, "get k").await, "v\n");
    let members = Client::new(&last).request("GET", "/v1/cluster").response().await.text();
    assert!(members.contains("etcd-1") && members.contains("zone-1"), "{members}");
    let log = nodes[0].stderr();
    assert!(log.contains("ETCD_ON_K8S") && !log.contains("hunter2"), "{log}");
}

#[tokio::test]
#[ignore = "second tier"]
async fn an_added_member_joins_with_the_state_existing_and_a_restart_raises_the_quota() {
    let machine = Machine::new().await;
    let member = |name: &str, client: &str, peer: &str| {
        let (client, peer) =
            (format!("http://127.0.0.1:{client}"), format!("http://127.0.0.1:{peer}"));
        format!(
            "./etcd --name {name} --listen-client-urls {client} --advertise-client-urls {client}
            --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --election-timeout 5000"
        )
    };
    let mut first = machine.start(&member("n1", "@client", "@peer"));
    machine.command(&mut first, PLAIN, "put k v").await;
    let client = Client::new(&machine.filled(PLAIN));
    let added =
        json!({"peerURLs": [machine.filled("http://127.0.0.1:@second")], "isLearner": true});
    let id = until("the added member", async || {
        let response = client.post("/v3/cluster/member/add", &added).response().await;
        response.json()["member"]["ID"].as_str().map(str::to_owned).ok_or(response.text())
    })
    .await;
    let mut second = machine.start(&format!(
        "{} --initial-cluster-state existing
        --initial-cluster n1=http://127.0.0.1:@peer,n2=http://127.0.0.1:@second",
        member("n2", "@other", "@second")
    ));
    assert_eq!(machine.command(&mut second, "http://127.0.0.1:@other", "get k").await, "v\n");
    let joined = Client::new(&machine.filled("http://127.0.0.1:@other"));
    let status = joined.post("/v3/maintenance/status", &json!({})).response().await;
    assert_eq!(status.json()["header"]["member_id"], id.as_str());

    drop(first);
    let raised = member("n1", "@client", "@peer") + " --quota-backend-bytes 3000000001";
    let mut first = machine.start(&raised);
    machine.command(&mut first, PLAIN, "put k w").await;
    until("the raised quota", async || {
        let settings = client.request("GET", "/v1/cluster/settings").response().await.text();
        if settings.contains("3000000001") { Ok(()) } else { Err(settings) }
    })
    .await;
}

/// pifpaf waits for the first line, Testcontainers for the second.
#[tokio::test]
#[ignore = "second tier"]
async fn the_lines_that_launchers_wait_for_are_logged_once_there_is_a_quorum() {
    let machine = Machine::new().await;
    let lines = ["ready to serve client requests", r#""status":"SERVING""#];
    let member = |name: &str, client: &str, peer: &str| {
        machine.start(&format!(
            "./etcd --name {name} --listen-client-urls http://127.0.0.1:{client}
            --advertise-client-urls http://127.0.0.1:{client} --listen-peer-urls http://127.0.0.1:{peer}
            --initial-cluster n1=http://127.0.0.1:@peer,n2=http://127.0.0.1:@second
            --election-timeout 5000"
        ))
    };
    let mut first = member("n1", "@client", "@peer");
    machine.probe(&mut first, "@client", "/version").await;
    assert!(!lines.iter().any(|line| first.stderr().contains(line)), "{}", first.stderr());
    let second = member("n2", "@other", "@second");
    for node in [&first, &second] {
        until("etcd's lines", async || {
            let log = node.stderr();
            if lines.iter().all(|line| log.contains(line)) { Ok(()) } else { Err(log) }
        })
        .await;
    }
}

/// `serve` would compact within a second.
#[tokio::test]
#[ignore = "second tier"]
async fn a_count_of_revisions_is_not_compacted_every_second() {
    let machine = Machine::new().await;
    let mut node = machine.start(
        "./etcd --listen-client-urls http://127.0.0.1:@client --listen-peer-urls http://localhost:0
        --advertise-client-urls http://127.0.0.1:@client",
    );
    for _write in 0..4 {
        machine.command(&mut node, PLAIN, "put k v").await;
    }
    let client = Client::new(&machine.filled(PLAIN));
    client.configure(r#"{"compaction_revisions": 1}"#).await;
    let lease = format!("/v1/leases/{}", client.grant_lease(2_000).await);
    until("the end of a lease of two seconds", async || {
        let status = client.request("GET", &lease).status().await;
        if status == 404 { Ok(()) } else { Err(status) }
    })
    .await;
    assert_eq!(client.request("GET", "/v1/kv/k?revision=2").status().await, 200);

    client.configure(r#"{"compaction_age_ms": "2s"}"#).await;
    until("the compaction by age", async || {
        let status = client.request("GET", "/v1/kv/k?revision=2").status().await;
        if status == 410 { Ok(()) } else { Err(status) }
    })
    .await;
}

/// As in etcd, where a certificate for `root` is otherwise only a way in, and no login.
#[tokio::test]
#[ignore = "second tier"]
async fn a_certificate_is_a_login_only_with_client_cert_auth() {
    let machine = Machine::new().await;
    let line = "./etcd --listen-client-urls https://127.0.0.1:@client --data-dir data
        --advertise-client-urls https://127.0.0.1:@client --listen-peer-urls http://localhost:0
        --cert-file tls/n1.crt --key-file tls/n1.key --trusted-ca-file tls/ca.crt";
    let mut node = machine.start(&format!("{line} --client-cert-auth"));
    let add = "user add root:top --if-missing";
    for command in [add, "user grant-role root root", "auth enable", "put k v"] {
        machine.command(&mut node, SECURED, command).await;
    }
    drop(node);
    let mut node = machine.start(line);
    assert_eq!(machine.command(&mut node, SECURED, "--user root:top get k").await, "v\n");
    machine.demands_certificates(SECURED).await;
    let tls = "--cacert tls/ca.crt --cert tls/client.crt --key tls/client.key";
    let refused = machine.run(&format!("{PROGRAM} --endpoints {SECURED} {tls} get k")).await;
    assert!(refused.expect_exit(1).stderr.contains("user"), "{refused:?}");
}

#[tokio::test]
async fn bad_input_is_named_and_leaves_no_data_directory() {
    let machine = Machine::new().await;
    let listen = "--data-dir data --listen-peer-urls http://localhost:0 \
        --listen-client-urls http://localhost:0 --advertise-client-urls http://localhost:1";
    for (variables, flags, words) in [
        ("", "--cert-fiel a", &["--cert-fiel", "did you mean --cert-file?"][..]),
        ("", "-peer-auto-tls", &["--peer-auto-tls", "mainstay tls init"]),
        ("ETCD_CLIENT_CERT_ALLOWED_HOSTNAME=a", "", &["ETCD_CLIENT_CERT_ALLOWED_HOSTNAME"]),
        ("ETCD_DATA_DIR=other", "", &["ETCD_DATA_DIR", "--data-dir"]),
        ("", "--client-cert-auth --cert-file a --key-file b", &["trusted_ca_file"]),
        ("", "--config-file missing.yaml", &["missing.yaml"]),
    ] {
        let refused = machine.run(&format!("{variables} ./etcd {listen} {flags}")).await;
        assert_refused(&refused, USAGE, words);
        assert!(!machine.commands.directory().join("data").exists());
    }
}

#[tokio::test]
#[ignore = "second tier"]
async fn serve_is_a_single_member_by_default_and_warns_of_the_variables_of_etcd() {
    let machine = Machine::new().await;
    let mut node = machine.start(&format!(
        "ETCD_DATA_DIR=elsewhere ETCD_PORT=1 {PROGRAM} serve
        --client-addr 127.0.0.1:@client --peer-addr 127.0.0.1:0"
    ));
    machine.command(&mut node, PLAIN, "put k v").await;
    assert!(node.stderr().contains("ignored ETCD_DATA_DIR: "), "{}", node.stderr());
    assert!(!node.stderr().contains("ready to serve client requests"), "{}", node.stderr());
}

#[tokio::test]
async fn health_has_etcds_status_with_an_alarm_and_without_a_quorum() {
    let machine = Machine::new().await;
    let [mut first, second] = [("a", "@client", "@peer"), ("b", "@other", "@second")].map(|(name, client, peer)| {
        machine.start(&format!(
            "./etcd --name={name} --initial-cluster=a=http://127.0.0.1:@peer,b=http://127.0.0.1:@second
            --listen-client-urls=http://127.0.0.1:{client} --advertise-client-urls=http://127.0.0.1:{client}
            --listen-peer-urls=http://127.0.0.1:{peer} --initial-advertise-peer-urls=http://127.0.0.1:{peer}"
        ))
    });
    let client = Client::new(&machine.filled(PLAIN));
    let fails = async |path| {
        until(path, async || {
            let response = client.request("GET", path).response().await;
            (response.status == 503).ok_or(response.text())
        })
        .await;
    };
    machine.command(&mut first, PLAIN, "put k v").await;
    machine.probe(&mut first, "@client", "/health").await;
    let alarm = serde_json::json!({"action": "ACTIVATE", "alarm": "NOSPACE"});
    client.post("/v3/maintenance/alarm", &alarm).until_available().await.expect_status(200);
    fails("/health").await;
    machine.probe(&mut first, "@client", "/health?exclude=NOSPACE").await;
    drop(second);
    fails("/health?exclude=NOSPACE").await;
    machine.probe(&mut first, "@client", "/health?exclude=NOSPACE&serializable=true").await;
}
