//! Enums for the roles, causes and other states that JSON carries as strings.
//!
//! The fields stay strings, because programs use them. Each has a method of the same name that
//! returns the enum. A value that only a newer node knows is kept in the variant `Other`.

pub(crate) mod cluster;
pub(crate) mod node;
pub(crate) mod sites;

#[cfg(test)]
mod tests {
    use crate::{SiteRole, SiteStatus};

    #[test]
    fn a_known_value_is_a_variant_and_an_unknown_one_is_kept() {
        let unknown = SiteRole::Other("arbiter".to_owned());
        for (text, role) in [("taking_over", SiteRole::TakingOver), ("arbiter", unknown)] {
            let status = SiteStatus { role: text.to_owned(), ..SiteStatus::default() };
            assert_eq!(status.role(), role);
            assert_eq!(role.to_string(), text);
        }
    }
}
