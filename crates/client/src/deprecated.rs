//! The former names of public types.

/// The former name of [`Leadership`](crate::Leadership).
#[deprecated(note = "renamed to `Leadership`")]
pub type Office = crate::Leadership;

/// The former name of [`LeaseKeepAlive`](crate::LeaseKeepAlive).
#[deprecated(note = "renamed to `LeaseKeepAlive`")]
pub type KeptLease = crate::LeaseKeepAlive;

/// The former name of [`CampaignRequest`](crate::CampaignRequest).
#[deprecated(note = "renamed to `CampaignRequest`")]
pub type Candidacy = crate::CampaignRequest;

/// The former name of [`ElectedLeader`](crate::ElectedLeader).
#[deprecated(note = "renamed to `ElectedLeader`")]
pub type Elected = crate::ElectedLeader;

/// The former name of [`TextDecodeError`](crate::TextDecodeError).
#[deprecated(note = "renamed to `TextDecodeError`")]
pub type NotText = crate::TextDecodeError;

/// The former name of [`ForcedBreakerState`](crate::ForcedBreakerState).
#[deprecated(note = "renamed to `ForcedBreakerState`")]
pub type ForcedState = crate::ForcedBreakerState;

/// The former name of [`Response`](crate::Response).
#[deprecated(note = "renamed to `Response`")]
pub type Answer<T> = crate::Response<T>;

/// The former name of [`ResponseMetadata`](crate::ResponseMetadata).
#[deprecated(note = "renamed to `ResponseMetadata`")]
pub type AnswerHeader = crate::ResponseMetadata;

/// The former name of [`SiteCommand`](crate::SiteCommand).
#[deprecated(note = "renamed to `SiteCommand`")]
pub type SiteOrder = crate::SiteCommand;

/// The former name of [`TxnResponse`](crate::TxnResponse).
#[deprecated(note = "renamed to `TxnResponse`")]
pub type TxnAnswer = crate::TxnResponse;
