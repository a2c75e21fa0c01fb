//! Users and roles as an operator sets them up, with the command line.

mod audit_log;
mod credentials;
mod refusals;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use mainstay_tests::{Client, Cluster, CommandLine, CommandOutput, base64, until};
use mainstay_tls::authority::Authority;
use serde_json::{Value, json};

use crate::PROGRAM;

const DONE: i32 = 0;
const FAILED: i32 = 1;

struct Shell {
    commands: CommandLine,
    endpoints: String,
}

impl Shell {
    async fn run_as(&self, user: &str, words: &[&str]) -> CommandOutput {
        let common = ["--user", user, "--endpoints", &self.endpoints, "--timeout", "1m"];
        self.commands.run(&[words, &common].concat()).await
    }

    /// Runs commands of root that must succeed.
    async fn administer(&self, commands: &[&str]) {
        for command in commands {
            let words: Vec<&str> = command.split(' ').collect();
            self.run_as("root:top", &words).await.expect_exit(DONE);
        }
    }
}

/// Writes `app/a`, and enables authentication for `root:top`, and `ann:secret` who has `app/`.
pub(crate) async fn enable_for_root_and_ann(client: &Client) {
    client.wait_for_newest_format().await;
    client.put("app/a", "0").response().await.expect_status(200);
    let permission = json!({"keys": {"prefix": base64("app/")}, "access": "read_write"});
    for change in [
        json!({"add_user": {"name": "root", "password": "top"}}),
        json!({"grant_role": {"user": "root", "role": "root"}}),
        json!({"add_role": {"name": "app"}}),
        json!({"grant_permission": {"role": "app", "permission": permission}}),
        json!({"add_user": {"name": "ann", "password": "secret"}}),
        json!({"grant_role": {"user": "ann", "role": "app"}}),
        json!({"enable": {}}),
    ] {
        client.post("/v1/auth", &change).timeout_ms(60_000).response().await.expect_status(200);
    }
}

/// Logs in; returns the value for the header `Authorization`.
pub(crate) async fn log_in(client: &Client, name: &str, password: &str) -> String {
    until("a login", async || {
        let login = json!({"name": name, "password": password});
        let response = client.post("/v1/auth/login", &login).response().await.json();
        response["token"].as_str().map(|token| format!("Bearer {token}")).ok_or(response)
    })
    .await
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_jwt_is_valid_on_every_node_until_it_expires_and_a_password_without_a_quorum() {
    let mut cluster = Cluster::planned(PROGRAM, 2).await;
    // Any private key will do.
    Authority::open_or_create(&cluster.directory().join("tls")).expect("an authority");
    let key = cluster.directory().join("tls/ca.key");
    for (at, ttl) in ["1h", "1s"].into_iter().enumerate() {
        let option = format!("--auth-token=jwt,priv-key={},ttl={ttl}", key.display());
        cluster[at].plan.extra.push(option);
    }
    cluster.start_all();
    cluster.serves().await;
    let (first, second) = (cluster[0].client().clone(), cluster[1].client().clone());
    enable_for_root_and_ann(&first).await;
    let (long, short) =
        (log_in(&first, "ann", "secret").await, log_in(&second, "ann", "secret").await);
    let claims = BASE64_URL_SAFE_NO_PAD.decode(long.split('.').nth(1).expect("has claims"));
    let claims: Value = serde_json::from_slice(&claims.expect("is base64")).expect("is JSON");
    assert_eq!(claims["username"], "ann");
    let gets = async |path: &str, authorization: &str, status: u16| {
        until(&format!("{status} for {path}"), async || {
            let response =
                second.request("GET", path).header("authorization", authorization).response().await;
            if response.status == status { Ok(()) } else { Err(response.text()) }
        })
        .await;
    };
    gets("/v1/kv/app/a", &short, 401).await;
    gets("/v1/kv/app/a", &long, 200).await;
    gets("/v1/kv/other", &long, 403).await;
    gets("/", &long, 200).await;
    gets("/console/admin", &long, 403).await;

    // The second node has never seen this password.
    cluster[0].kill().await;
    gets("/v1/cluster", &format!("Basic {}", base64("root:top")), 200).await;
    gets("/v1/cluster", &format!("Basic {}", base64("root:wrong")), 401).await;
    // The error text must differ from etcd's, on which etcd's Go client would cancel its watches.
    let login = json!({"name": "ann", "password": "secret"});
    until("a refused login", async || {
        let refused = second.post("/v3/auth/authenticate", &login).response().await.text();
        if refused.contains("; log in again") { Ok(()) } else { Err(refused) }
    })
    .await;
}

#[tokio::test]
async fn a_user_may_do_what_its_roles_permit_until_they_are_revoked() {
    let mut cluster = Cluster::planned(PROGRAM, 3).await;
    let audit_logs: Vec<_> =
        (0..3).map(|at| cluster.directory().join(format!("audit-{at}.log"))).collect();
    for (at, path) in audit_logs.iter().enumerate() {
        let words = ["--audit-log", &path.display().to_string()].map(str::to_owned);
        cluster[at].plan.extra.extend(words);
    }
    cluster.start_all();
    cluster.serves().await;
    let shell = Shell { commands: CommandLine::new(PROGRAM), endpoints: cluster.endpoints() };
    let leader = cluster.leader().await;
    enable_for_root_and_ann(cluster[0].client()).await;

    shell.run_as("ann:secret", &["put", "app/a", "1"]).await.expect_exit(DONE);
    let denied = shell.run_as("ann:secret", &["get", "other"]).await;
    let missing = r#""ann" lacks the permission to read "other""#;
    assert!(denied.expect_exit(FAILED).stderr.contains(missing), "{}", denied.stderr);
    let wrong = shell.run_as("ann:wrong", &["get", "app/a"]).await;
    assert!(wrong.expect_exit(FAILED).stderr.contains("that password"), "{}", wrong.stderr);
    let endpoints = ["get", "app/a", "--endpoints", &shell.endpoints];
    let nobody = shell.commands.run(&endpoints).await;
    assert!(nobody.expect_exit(FAILED).stderr.contains("--user"), "{}", nobody.stderr);

    // Another leader knows the same users.
    cluster[leader].kill().await;
    shell.run_as("ann:secret", &["put", "app/a", "2"]).await.expect_exit(DONE);
    cluster.start(leader);
    cluster[leader].wait_until_started().await;

    let common = ["--user", "ann:secret", "--endpoints", &shell.endpoints];
    let watch = [&["watch", "app/", "--prefix", "--from-revision", "2"], &common[..]].concat();
    let mut watch = shell.commands.start(&watch);
    until("the watch to tell", async || {
        let reported = watch.stdout();
        if reported.contains("app/a") { Ok(()) } else { Err(reported + &watch.stderr()) }
    })
    .await;
    until("the authors and the watcher", async || {
        let reported = shell.run_as("root:top", &["explain", "app/a"]).await.stdout;
        let has_watcher =
            reported.contains("watchers 1\n") && reported.contains("ann at 127.0.0.1:");
        if has_watcher && reported.matches(" by ann)").count() == 2 {
            Ok(())
        } else {
            Err(reported)
        }
    })
    .await;
    let reported = shell.run_as("ann:secret", &["explain", "app/a"]).await;
    assert!(!reported.expect_exit(DONE).stdout.contains(" by ann"), "only for root: {reported:?}");
    shell.administer(&["role revoke-permission app app/ --prefix"]).await;
    assert_eq!(watch.exit_code().await, FAILED, "the watch ends: {}", watch.stderr());
    shell.run_as("ann:secret", &["put", "app/a", "3"]).await.expect_exit(FAILED);
    shell.administer(&["auth disable"]).await;

    // A background thread writes the audit log, so the lines may appear later.
    let audit = until("the audit log", async || {
        let read = |path| std::fs::read_to_string(path).expect("the node writes it");
        let audit: String = audit_logs.iter().map(read).collect();
        let wanted =
            ["grant the role 'app' to the user 'ann'", "user=\"ann\"", "refused", "allowed"];
        if wanted.iter().all(|word| audit.contains(word)) { Ok(audit) } else { Err(audit) }
    })
    .await;
    for secret in ["secret", "top", "$2a$"] {
        assert!(!audit.contains(secret), "{secret} is in\n{audit}");
    }
}
