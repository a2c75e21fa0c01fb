//! Adding, promoting and removing members, and the changes that the autopilot makes by itself.

use http::Method;
use mainstay_api::{Autopilot, MemberChange, NewMember};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::{client::Client, error::CallError, response::Response, retry::Call};

impl Client {
    /// Adds the node at a peer address as a learner; the call is idempotent. The learner is
    /// promoted automatically after it has kept up for a while, and then replaces a member with the
    /// same name that does not respond any more.
    ///
    /// # Errors
    /// [`CallError`]; if the change is refused, the [`code`](CallError::code) states the reason.
    pub async fn add_member(
        &self,
        member: &NewMember,
        dry_run: bool,
    ) -> Result<Response<MemberChange>, CallError> {
        let call = Call::write(Method::POST, "/v1/cluster/members").flag("dry_run", dry_run);
        self.call_json(&call.json(member).repeatable()).await
    }

    /// Promotes a learner, given by name or id, to a voter; the call is idempotent.
    ///
    /// # Errors
    /// As [`Client::add_member`].
    pub async fn promote_member(
        &self,
        member: &str,
        dry_run: bool,
    ) -> Result<Response<MemberChange>, CallError> {
        let call = Call::write(Method::POST, format!("{}/promote", path_of(member)));
        self.call_json(&call.flag("dry_run", dry_run).repeatable()).await
    }

    /// Removes a member, given by name or id, permanently. Unless forced, it is refused if fewer
    /// failures would be tolerated afterwards.
    ///
    /// # Errors
    /// As [`Client::add_member`]; the code is `removed` if the member was removed before.
    pub async fn remove_member(
        &self,
        member: &str,
        force: bool,
        dry_run: bool,
    ) -> Result<Response<MemberChange>, CallError> {
        let call = Call::write(Method::DELETE, path_of(member));
        self.call_json(&call.flag("force", force).flag("dry_run", dry_run)).await
    }

    /// The state of the autopilot, with its newest `limit` decisions (at most 1,000).
    ///
    /// # Errors
    /// [`CallError`].
    pub async fn autopilot(&self, limit: usize) -> Result<Response<Autopilot>, CallError> {
        self.call_json(&Call::read(format!("/v1/cluster/autopilot?limit={limit}"))).await
    }
}

fn path_of(member: &str) -> String {
    format!("/v1/cluster/members/{}", utf8_percent_encode(member, NON_ALPHANUMERIC))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_read_and_written_in_the_format_of_the_api() {
        let text = r#"{"change":"replaced","id":"14","name":"n3","replaces":"13","dry_run":false,"failures_tolerated_before":0,"failures_tolerated_after":1,"cluster_id":"7","epoch":"1","took_ms":12}"#;
        let change: MemberChange = serde_json::from_str(text).expect("is read");
        assert_eq!((change.id, change.replaces), (14, Some(13)));
        assert_eq!(serde_json::to_string(&change).expect("is written"), text);
    }

    #[test]
    fn a_name_of_any_kind_stays_one_part_of_the_path() {
        assert_eq!(path_of("n1"), "/v1/cluster/members/n1");
        assert_eq!(path_of("a/b?c"), "/v1/cluster/members/a%2Fb%3Fc");
        let call = Call::write(Method::DELETE, "/m").flag("force", true).flag("dry_run", true);
        assert_eq!(call.path, "/m?force=true&dry_run=true");
    }
}
