//! Changes the stored rules of the archive and of the pair of sites.

use mainstay_api::{ErrorCode, PairPlan, RulesRequest, SiteRequest, WitnessRequest};
use mainstay_disaster_recovery::{PairChange, PairChangeError};
use mainstay_kv::text;
use mainstay_world::without_url_secrets;

use crate::{node::Call, problem::Problem};

/// Makes the options on which all voters agree the rules.
///
/// # Errors
/// The user is no administrator, or the rules cannot be changed now.
pub async fn apply(call: Call, request: SiteRequest) -> Result<PairPlan, Problem> {
    refuse_force(request)?;
    change(&call, PairChange::ApplyOptions).await
}

/// Sets some rules.
///
/// # Errors
/// As [`apply`].
pub async fn set(call: Call, rules: RulesRequest) -> Result<PairPlan, Problem> {
    change(&call, PairChange::Set(rules)).await
}

/// Makes both sites use another witness.
///
/// # Errors
/// As [`apply`].
pub async fn move_witness(call: Call, request: WitnessRequest) -> Result<PairPlan, Problem> {
    change(&call, PairChange::MoveWitness(request.endpoints)).await
}

/// Checks that this site could use another witness, and changes nothing.
///
/// # Errors
/// The user is no administrator, or the site cannot use that witness.
pub async fn check_witness(mut call: Call, request: WitnessRequest) -> Result<PairPlan, Problem> {
    call.context.dry_run = true;
    let checking =
        async { call.node.pair.check_witness(&request.endpoints).await.map_err(refusal) };
    let found = call.audited("change_pair", "check a witness", checking).await?;
    Ok(plan(vec![found], true))
}

/// Dissolves the pair; with `force`, although the standby cannot learn of it.
///
/// # Errors
/// As [`apply`].
pub async fn leave(call: Call, force: bool) -> Result<PairPlan, Problem> {
    change(&call, PairChange::Leave { force }).await
}

async fn change(call: &Call, change: PairChange) -> Result<PairPlan, Problem> {
    let (subject, dry_run) = (describe(&change), call.context.dry_run);
    let changing = async {
        call.node.pair.change(change, dry_run).await.map_err(|error| match error {
            PairChangeError::Unfinished | PairChangeError::Unarchived => {
                Problem::outcome_unknown(error.to_string())
            }
            error => refusal(error),
        })
    };
    Ok(plan(call.audited("change_pair", subject, changing).await?, dry_run))
}

pub(super) fn refuse_force(request: SiteRequest) -> Result<(), Problem> {
    if request.force {
        return Err(Problem::bad_request(ErrorCode::BadRequest, "this cannot be forced"));
    }
    Ok(())
}

/// What `change` does, for the audit log.
fn describe(change: &PairChange) -> String {
    match change {
        PairChange::ApplyOptions => "make the voters' options the rules".to_owned(),
        PairChange::Set(rules) => {
            let rules = serde_json::json!(rules);
            let given = rules.as_object().into_iter().flatten();
            let given = given.filter(|(name, value)| *name != "dry_run" && !value.is_null());
            given.fold("set".to_owned(), |text, (name, value)| format!("{text} {name}={value}"))
        }
        PairChange::MoveWitness(urls) => {
            let shown = urls.iter().map(|url| without_url_secrets(url));
            format!("move the witness to {}", text::list(shown))
        }
        PairChange::Leave { force: false } => "leave the pair".to_owned(),
        PairChange::Leave { force: true } => "leave the pair, forced".to_owned(),
    }
}

fn refusal(error: PairChangeError) -> Problem {
    Problem::conflict(ErrorCode::SiteOrderRefused, "The rules stay as they are", error.to_string())
}

pub(super) fn plan(steps: Vec<String>, dry_run: bool) -> PairPlan {
    let mut plan = PairPlan::default();
    (plan.steps, plan.dry_run) = (steps, dry_run);
    plan
}
