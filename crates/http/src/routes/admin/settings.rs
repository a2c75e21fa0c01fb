//! `/v1/cluster/settings`: the replicated settings, which can be sent back as they came.

use std::fmt;

use mainstay_admin::operations::store;
use mainstay_api::{AllSettings, As, Decimal, SettingsChange};
use mainstay_service::Unit;
use serde::{
    Deserialize, Deserializer,
    de::{
        DeserializeSeed, Error as _, IntoDeserializer as _, MapAccess, Visitor,
        value::MapAccessDeserializer,
    },
};
use serde_json::Value;

use crate::{
    request::{
        Admin, Json, NoQuery, Query, StoreResult,
        query::{self, ReadQuery},
    },
    response::ResponseRevision,
};

/// `GET /v1/cluster/settings`.
pub(super) async fn get(
    Admin(call): Admin,
    Query(ReadQuery { consistency }): Query<ReadQuery>,
) -> StoreResult<AllSettings> {
    let read =
        call.node.service.read_settings(&call.context, query::consistency(consistency)).await?;
    Ok((ResponseRevision::of_read(&read), Json(AllSettings(read.value))))
}

/// `PUT /v1/cluster/settings`.
pub(super) async fn put(
    Admin(call): Admin,
    _: NoQuery,
    Json(SettingsBody { format, change }): Json<SettingsBody>,
) -> StoreResult<AllSettings> {
    let (written, settings) = store::configure(call, change, format.map(|it| it.0)).await?;
    Ok((ResponseRevision::of_write(&written), Json(settings)))
}

/// A change of some settings. A size or a time may also be a string with a unit: `8GiB`, `10m`.
#[cfg_attr(
    test,
    derive(schemars::JsonSchema),
    schemars(rename = "SettingsChange", deny_unknown_fields)
)]
pub(super) struct SettingsBody {
    /// Ignored beside other settings, unless it is above the format in force.
    #[cfg_attr(test, schemars(with = "Option<Decimal>"))]
    format: Option<FormatVersionField>,
    #[cfg_attr(test, schemars(flatten))]
    change: SettingsChange,
}

#[derive(Deserialize)]
#[serde(transparent)]
struct FormatVersionField(#[serde(with = "As::<Decimal>")] u64);

/// Not derived: with `flatten`, errors would lose their field and position.
impl<'de> Deserialize<'de> for SettingsBody {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Object;
        impl<'de> Visitor<'de> for Object {
            type Value = SettingsBody;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<SettingsBody, A::Error> {
                let mut rest = SettingsFieldsWithoutFormat { fields, format: None, unit: None };
                let change = SettingsChange::deserialize(MapAccessDeserializer::new(&mut rest))?;
                Ok(SettingsBody { format: rest.format, change })
            }
        }
        from.deserialize_map(Object)
    }
}

/// The fields of an object, from which `format` is set aside, and whose units are converted.
struct SettingsFieldsWithoutFormat<A> {
    fields: A,
    format: Option<FormatVersionField>,
    /// The unit of the field whose value comes next.
    unit: Option<Unit>,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for SettingsFieldsWithoutFormat<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        while let Some(name) = self.fields.next_key::<String>()? {
            if name != "format" {
                self.unit = Unit::of_name(&name);
                return seed.deserialize(name.into_deserializer()).map(Some);
            }
            self.format = self.fields.next_value()?;
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        match self.unit {
            Some(unit) => self.fields.next_value_seed(Amount { unit, number: seed }),
            None => self.fields.next_value_seed(seed),
        }
    }
}

/// Hands a string with a unit to `number` as a plain number.
struct Amount<S> {
    unit: Unit,
    number: S,
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Amount<S> {
    type Value = S::Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<S::Value, D::Error> {
        let value = match Value::deserialize(from)? {
            Value::String(text) => Value::from(self.unit.parse(&text).ok_or_else(|| {
                D::Error::custom(format_args!("expected {}, not {text:?}", self.unit.expected()))
            })?),
            other => other,
        };
        self.number.deserialize(value).map_err(D::Error::custom)
    }
}
