//! Validates the options for health checks, objectives, circuit breakers, webhooks and traces.

use std::{path::PathBuf, time::Duration};

use mainstay_monitoring::{HttpUrl, ReliabilityConfig, WebhookFormat};
use mainstay_resilience::{breaker::BreakerSettings, error_budget::Objective};

use super::{ConfigError, Percent, Profile, ReliabilityOptions};
use crate::config::{
    option_group::list,
    validation::{milliseconds, optional_path, within},
};

/// The most webhooks of a node.
const WEBHOOKS_MAX: usize = 8;

/// Validates the options.
pub(super) fn resolve(
    options: ReliabilityOptions,
    profile: Profile,
) -> Result<ReliabilityConfig, ConfigError> {
    let default = match profile {
        Profile::Lan => ReliabilityConfig::default(),
        Profile::Wan => ReliabilityConfig {
            latency_budget: Duration::from_millis(500),
            ..ReliabilityConfig::default()
        },
    };
    let interval = period("health_check_interval_ms", options.health_check_interval_ms)?;
    let availability = objective("availability_objective", options.availability_objective)?;
    let latency = objective("latency_objective", options.latency_objective)?;
    within("latency_budget_ms", options.latency_budget_ms, 1..=60_000, "it is 1 to 60000")?;
    within("breaker_failures", options.breaker_failures.map(u64::from), 1.., "it is at least 1")?;
    let open_for = period("breaker_open_ms", options.breaker_open_ms)?;
    let webhook_format = options.webhook_format.unwrap_or_default();
    let webhook_urls = webhook_urls(&options.webhook_urls.unwrap_or_default(), webhook_format)?;
    let has_webhooks = !webhook_urls.is_empty();
    let secret = file("webhook_secret_file", options.webhook_secret_file, has_webhooks)?;
    if has_webhooks && secret.is_none() && webhook_format == WebhookFormat::Standard {
        let why = "it needs webhook_secret_file, since notifications are signed; openssl rand \
                   -base64 32 prints a secret";
        return Err(ConfigError::Unusable { option: "webhook_urls", why });
    }
    // An empty URL switches traces off, whatever a lower source says about their share.
    if options.trace_percent.is_some() && options.trace_url.is_none() {
        let why = "it needs trace_url, where the traces go";
        return Err(ConfigError::Unusable { option: "trace_percent", why });
    }
    let trace_url = options.trace_url.filter(|text| !text.trim().is_empty());
    let trace_url = trace_url.map(|text| url("trace_url", &text)).transpose()?;
    Ok(ReliabilityConfig {
        check_interval: interval.unwrap_or(default.check_interval),
        availability_objective: availability.unwrap_or(default.availability_objective),
        latency_budget: options
            .latency_budget_ms
            .map_or(default.latency_budget, Duration::from_millis),
        latency_budget_adds_commit_time: options.latency_budget_ms.is_none(),
        latency_objective: latency.unwrap_or(default.latency_objective),
        breaker: BreakerSettings {
            failures: options.breaker_failures.unwrap_or(default.breaker.failures),
            open_for: open_for.unwrap_or(default.breaker.open_for),
            ..default.breaker
        },
        webhook_urls,
        webhook_format,
        webhook_secret_file: secret,
        webhook_authorization_file: file(
            "webhook_authorization_file",
            options.webhook_authorization_file,
            has_webhooks,
        )?,
        trace_authorization_file: file(
            "trace_authorization_file",
            options.trace_authorization_file,
            trace_url.is_some(),
        )?,
        trace_url: trace_url.map(|url| url.or_path("/v1/traces")),
        trace_sample: options.trace_percent.unwrap_or(default.trace_sample),
    })
}

/// At most four minutes: with rarer checks, the shortest window of a burn rate could be empty.
fn period(option: &'static str, given: Option<u64>) -> Result<Option<Duration>, ConfigError> {
    milliseconds(option, given, 500..=240_000, "it is 500 to 240000")
}

fn objective(option: &'static str, given: Option<Percent>) -> Result<Option<Percent>, ConfigError> {
    match given {
        Some(percent) if Objective::new(percent.share()).is_err() => Err(ConfigError::invalid(
            option,
            &percent.as_f64().to_string(),
            "it is a percentage of at least 95 and below 100, such as 99.9",
        )),
        _ => Ok(given),
    }
}

fn url(option: &'static str, text: &str) -> Result<HttpUrl, ConfigError> {
    text.parse().map_err(|why| ConfigError::Unusable { option, why })
}

fn webhook_urls(texts: &[String], format: WebhookFormat) -> Result<Vec<HttpUrl>, ConfigError> {
    let (option, texts) = ("webhook_urls", list(&texts.join(",")));
    if texts.len() > WEBHOOKS_MAX {
        return Err(ConfigError::Unusable { option, why: "a node has at most 8 webhooks" });
    }
    let path = match format {
        WebhookFormat::Standard => "/",
        WebhookFormat::Alertmanager => "/api/v2/alerts",
    };
    texts.iter().map(|text| Ok(url(option, text)?.or_path(path))).collect()
}

/// The file that `option` names, unless it is empty or nothing uses it.
fn file(
    option: &'static str,
    given: Option<PathBuf>,
    is_used: bool,
) -> Result<Option<PathBuf>, ConfigError> {
    optional_path(option, given.filter(|_path| is_used))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;

    fn resolve(file: &str) -> Result<ReliabilityConfig, ConfigError> {
        super::resolve(Options::from_toml(file, "node.toml".as_ref())?.reliability, Profile::Lan)
    }

    #[test]
    fn a_percentage_is_a_number_or_a_string() {
        for file in [
            "",
            "availability_objective = 99.9",
            "latency_objective = 99",
            "latency_objective = '99 %'",
        ] {
            assert_eq!(resolve(file).expect(file), ReliabilityConfig::default());
        }
    }

    #[test]
    fn only_the_default_latency_budget_allows_for_the_commit_time() {
        let adds = |file| resolve(file).expect(file).latency_budget_adds_commit_time;
        assert_eq!(["", "latency_budget_ms = 100"].map(adds), [true, false]);
    }

    #[test]
    fn a_refusal_names_the_options_and_no_token() {
        for (file, expected) in [
            ("availability_objective = 0.999", "at least 95"),
            ("latency_objective = 100", "below 100"),
            ("trace_percent = 101", "percentage"),
            ("trace_percent = 5", "trace_url"),
            ("health_check_interval_ms = 30", "500 to"),
            ("breaker_failures = 0", "at least 1"),
            ("breaker_failures = 5000000000", "4294967295"),
            ("webhook_urls = 'https://localhost/hunter2'", "webhook_secret_file"),
            ("webhook_urls = 'localhost/hunter2'", "https://HOST/PATH"),
            ("webhook_format = 'slack'", "standard, alertmanager"),
            ("trace_authorization_file = '~/a'\ntrace_url = 'http://localhost'", "shell"),
            ("trace_url = 'http://ann:hunter2@localhost'", "password"),
        ] {
            let refusal = resolve(file).expect_err(file).to_string();
            let option = file.split(' ').next().unwrap();
            assert!(refusal.contains(option) && refusal.contains(expected), "{refusal}");
            assert!(!refusal.contains("hunter2"), "{refusal}");
        }
    }
}
