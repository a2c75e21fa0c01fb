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
