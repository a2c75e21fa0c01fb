//! Declares a group of options, and merges the groups of two sources field by field.

use std::any::Any;

/// An option, or a group of them, as one source gives it.
pub(super) trait MergeOptions {
    /// Takes from `lower` what `self` does not set.
    fn merge(self, lower: Self) -> Self;

    /// Removes surrounding white space and empty list elements, which templates, shells and files
    /// with Windows line endings leave behind.
    fn trim(&mut self);
}

impl<T: Any> MergeOptions for Option<T> {
    fn merge(self, lower: Self) -> Self {
        self.or(lower)
    }

    fn trim(&mut self) {
        let value: &mut dyn Any = self;
        if let Some(Some(text)) = value.downcast_mut::<Option<String>>() {
            *text = text.trim().to_owned();
        } else if let Some(Some(parts)) = value.downcast_mut::<Option<Vec<String>>>() {
            *parts = list(&parts.join(","));
        }
    }
}

/// Splits a comma-separated list.
pub(super) fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// Derives clap's `Args` and [`MergeOptions`] for a struct whose fields are `Option`s or other
/// groups.
macro_rules! option_group {
    (
        $(#[$attribute:meta])*
        pub struct $group:ident {
            $($(#[$field_attribute:meta])* pub $field:ident: $type:ty,)*
        }
    ) => {
        #[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
        $(#[$attribute])*
        pub struct $group {
            $($(#[$field_attribute])* pub $field: $type,)*
        }

        impl $crate::config::option_group::MergeOptions for $group {
            fn merge(self, lower: Self) -> Self {
                Self { $($field: $crate::config::option_group::MergeOptions::merge(self.$field, lower.$field),)* }
            }

            fn trim(&mut self) {
                $($crate::config::option_group::MergeOptions::trim(&mut self.$field);)*
            }
        }
    };
}

pub(super) use option_group;
