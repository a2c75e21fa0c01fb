//! The macro for enums whose values are strings in JSON.

/// Defines an enum with a string for each variant, and an accessor for each of the `fields`.
macro_rules! string_enum {
    (
        $(#[doc = $doc:literal])+
        $(#[fields($($owner:ident::$field:ident),+)])?
        pub enum $name:ident { $($variant:ident = $text:literal,)+ }
    ) => {
        $(#[doc = $doc])+
        #[derive(Debug, Clone, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum $name {
            $(#[doc = concat!("`", $text, "`")] $variant,)+
            /// A value that this version does not know.
            Other(String),
        }

        impl $name {
            /// The value as the API writes it.
            #[must_use]
            pub const fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $text,)+
                    Self::Other(text) => text.as_str(),
                }
            }
        }

        impl From<&str> for $name {
            fn from(text: &str) -> Self {
                match text {
                    $($text => Self::$variant,)+
                    other => Self::Other(other.to_owned()),
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.pad(self.as_str())
            }
        }

        $($(impl $owner {
            #[doc = concat!("The field `", stringify!($field), "` as an enum.")]
            #[must_use]
            pub fn $field(&self) -> $name {
                self.$field.as_str().into()
            }
        })+)?
    };
}

pub(crate) use string_enum;
