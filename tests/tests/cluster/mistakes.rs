//! Makes one argument of each change empty, misspelt or misplaced, and checks that the change is
//! rejected without effect, or has the effect of the correct one.
//!
//! `requests` takes the operations and their arguments from the OpenAPI document, and `commands` from
//! the command tree. The seed, `PROPTEST_RNG_SEED`, decides how each name is misspelt.

mod commands;
mod local_files;
mod requests;

use mainstay_tests::{Cluster, Response, base64};
use mainstay_world::Rng;
use serde_json::{Value, json};

use crate::PROGRAM;

const OLD: &str = r#"{"password": "old"}"#;

/// A node with keys, a lease, a lock, users and roles, which can be brought back to that state.
struct Fixture {
    cluster: Cluster,
    /// The token of the lock `jobs`.
    token: String,
    /// The revision before the last change of each key.
    revision: u64,
    /// The auth revision and the state after the last reset.
    auth_revision: Value,
    initial: Value,
}

impl Fixture {
    async fn start() -> Self {
        let cluster = Cluster::one(PROGRAM).await;
        let mut fixture = Self {
            cluster,
            token: String::new(),
            revision: 0,
            auth_revision: Value::Null,
            initial: Value::Null,
        };
        fixture.change("PUT", "/v1/auth/users/root", r#"{"password": "top"}"#).await;
        fixture.change("PUT", "/v1/auth/users/root/roles/root", "").await;
        fixture.reset().await;
        fixture
    }

    async fn as_root(&self, method: &str, path: &str, body: &str) -> Response {
        let request = self.cluster[0].client().request(method, path).timeout_ms(60_000);
        let root = format!("Basic {}", base64("root:top"));
        request.header("authorization", &root).body(body).response().await
    }

    async fn change(&self, method: &str, path: &str, body: &str) -> Value {
        self.as_root(method, path, body).await.expect_status(200).json()
    }

    async fn read(&self, path: &str) -> Value {
        self.change("GET", path, "").await
    }

    /// The items of the list `field` at `path`.
    async fn list(&self, path: &str, field: &str) -> Vec<Value> {
        self.read(path).await[field].as_array().expect("is a list").clone()
    }

    async fn reset(&mut self) {
        let settings = r#"{"read_only": false, "quota_warning_percent": 80}"#;
        self.change("PUT", "/v1/cluster/settings", settings).await;
        self.change("PUT", "/v1/cluster/protection", r#"{"settings": {"client_rate": 90000}}"#)
            .await;
        self.change("POST", "/v1/auth/disable", "").await;
        if !self.has_old_password().await {
            self.change("PUT", "/v1/auth/users/ann", OLD).await;
        }
        for lease in self.list("/v1/leases", "leases").await {
            self.change("DELETE", &format!("/v1/leases/{}", text(&lease)), "").await;
        }
        for kind in ["users", "roles"] {
            for one in self.list(&format!("/v1/auth/{kind}"), kind).await {
                if !["root", "ann"].contains(&text(&one["name"]).as_str()) {
                    let path = format!("/v1/auth/{kind}/{}", text(&one["name"]));
                    self.change("DELETE", &path, "").await;
                }
            }
        }
        let grant = |keys: Value| json!({"keys": keys, "access": "read"}).to_string();
        let (app, all) = (
            grant(json!({"prefix_text": "app/"})),
            grant(json!({"key": "AA==", "from_key": true})),
        );
        for (method, path, body) in [
            ("DELETE", "/v1/kv?prefix=&force", ""),
            ("POST", "/v1/leases", r#"{"id": 7, "ttl_ms": 3600000}"#),
            ("PUT", "/v1/auth/roles/idle", ""),
            ("PUT", "/v1/auth/roles/app", ""),
            ("POST", "/v1/auth/roles/app/permissions", &app),
            ("POST", "/v1/auth/roles/app/permissions", &all),
            ("PUT", "/v1/auth/users/ann/roles/app", ""),
        ] {
            self.change(method, path, body).await;
        }
        self.token = text(&self.change("PUT", "/v1/locks/jobs?lease=7", "").await["token"]);
        for value in ["old", "new"] {
            self.revision = text(&self.read("/v1/kv").await["revision"]).parse().expect("is one");
            let put = |key| json!({"put": {"key_text": key, "value_text": value}});
            let puts = json!({"success": (["app/a", "app/b", "other"].map(put))});
            self.change("POST", "/v1/txn", &puts.to_string()).await;
        }
        self.auth_revision = self.read("/v1/auth").await["auth_revision"].take();
        self.initial = self.state().await;
    }

    /// `text` with the present numbers in place of `TOKEN` and `REVISION`.
    fn fill(&self, text: &str) -> String {
        text.replace("TOKEN", &self.token).replace("REVISION", &self.revision.to_string())
    }

    /// All that a change can affect, without the numbers that differ after each reset.
    async fn state(&self) -> Value {
        let pairs = self.list("/v1/kv?text", "pairs").await;
        let pair = |it: &Value| json!([it["key_text"], it["value_text"], it["lease"]]);
        let before = format!("/v1/kv?count_only&revision={}", self.revision - 1);
        json!({
            "pairs": pairs.iter().map(pair).collect::<Vec<_>>(),
            "history": self.as_root("GET", &before, "").await.status,
            "leases": self.list("/v1/leases", "leases").await,
            "enabled": self.read("/v1/auth").await["enabled"],
            "users": self.list("/v1/auth/users", "users").await,
            "password": self.has_old_password().await,
            "roles": self.list("/v1/auth/roles?text", "roles").await,
            "settings": self.read("/v1/cluster/settings").await,
            "protection": self.read("/v1/protection").await["settings"],
        })
    }

    /// Whether `ann` has her first password. That check is slow, so it needs a new auth revision.
    async fn has_old_password(&self) -> bool {
        self.read("/v1/auth").await["auth_revision"] == self.auth_revision
            || text(&self.change("PUT", "/v1/auth/users/ann?dry_run", OLD).await["understood"])
                .starts_with("keep")
    }

    /// The parts of the state that have changed since the last reset, which it then repeats.
    async fn take_effect(&mut self) -> Value {
        let mut state = self.state().await;
        let parts = state.as_object_mut().expect("is an object");
        parts.retain(|name, part| self.initial[name] != *part);
        if !parts.is_empty() {
            self.reset().await;
        }
        state
    }
}

/// A string without its quotes, or other JSON as it is written.
fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn seed() -> u64 {
    std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().expect("a seed is a number"))
}

/// `word` with a letter left out, doubled, or exchanged with the next.
fn misspelt(word: &str, rng: &mut Rng) -> String {
    loop {
        let (mut letters, at) = (word.as_bytes().to_vec(), rng.index(word.len()));
        if !letters[at].is_ascii_alphabetic() {
            continue;
        }
        match rng.below(3) {
            0 => drop(letters.remove(at)),
            1 => letters.insert(at, letters[at]),
            _ => letters.swap(at, (at + 1).min(word.len() - 1)),
        }
        if !letters.eq_ignore_ascii_case(word.as_bytes()) {
            return String::from_utf8(letters).expect("names are ASCII");
        }
    }
}
