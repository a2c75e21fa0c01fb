//! Translates the advice in an error between the command line and HTTP.
//!
//! The crates that refuse a request advise commands, which also suits logs. A problem document
//! advises requests, and the command line turns those into commands again.

/// Commands with the requests that do the same; one that begins like another comes first.
const TERMS: [(&str, &str); 24] = [
    ("mainstay dr pair leave --force", r#"POST /v1/dr/pair/leave with {"force":true}"#),
    ("mainstay dr pair leave", "POST /v1/dr/pair/leave"),
    ("mainstay dr cancel --force", r#"POST /v1/dr/cancel with {"force":true}"#),
    ("mainstay dr resume", "POST /v1/dr/resume"),
    ("mainstay dr pair set", "POST /v1/dr/pair/rules with"),
    ("mainstay dr pair apply", "POST /v1/dr/pair/apply"),
    ("mainstay dr pair move-witness", "POST /v1/dr/pair/witness"),
    ("mainstay dr pair", "GET /v1/dr/pair"),
    ("mainstay dr cancel", "POST /v1/dr/cancel"),
    ("mainstay dr failover --force", "POST /v1/dr/failover?force=true"),
    ("mainstay dr failover", "POST /v1/dr/failover"),
    ("mainstay dr switchover", "POST /v1/dr/switchover"),
    ("mainstay dr status", "GET /v1/dr"),
    ("mainstay member remove ", "DELETE /v1/cluster/members/"),
    ("mainstay member list", "GET /v1/cluster/members"),
    ("mainstay status", "GET /v1/cluster"),
    ("mainstay read-only off", r#"PUT /v1/cluster/settings with {"read_only":false}"#),
    ("mainstay backup status", "GET /v1/backup"),
    ("mainstay backup now", "POST /v1/backup/base"),
    ("mainstay reliability reset archive", "POST /reliability/circuit-breaker/archive/reset"),
    ("with mainstay --user NAME", "with the header Authorization (curl --user NAME)"),
    ("with --force", "with ?force=true"),
    ("with --abandon", "with the step end of POST /v1/cluster/import"),
    ("(--endpoints ", "(its URL is "),
];

/// `text` with requests in place of commands.
#[must_use]
pub fn for_http(text: String) -> String {
    TERMS.iter().fold(text, |text, (command, request)| replaced(text, command, request))
}

/// `text` with commands in place of requests.
#[must_use]
pub fn for_command_line(text: String) -> String {
    TERMS.iter().fold(text, |text, (command, request)| replaced(text, request, command))
}

fn replaced(text: String, from: &str, to: &str) -> String {
    if text.contains(from) { text.replace(from, to) } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_term_is_translated_there_and_back() {
        for (command, request) in TERMS {
            assert_eq!(for_http(format!("see {command}.")), format!("see {request}."));
            assert_eq!(for_command_line(format!("see {request}.")), format!("see {command}."));
        }
    }

    #[test]
    fn commands_without_a_route_stay() {
        let text = "mainstay serve --name NAME --join URL, or mainstay recover --force";
        assert_eq!(for_http(text.to_owned()), text);
    }
}
