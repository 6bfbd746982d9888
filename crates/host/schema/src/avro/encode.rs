//! Writes JSON in Avro's binary encoding. Bytes are in Base64. A union takes the branch that an object's only member
//! names, as in Avro's JSON encoding, or else the first that fits. An object must fit only one.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use indexmap::IndexMap;
use prost_reflect::prost::encoding::encode_varint;

use super::logical::Logical;
use super::{Body, Field, Properties, Schema, Type, logical};
use crate::budget::{Budget, Result, reject};
use crate::json::{Dialect, Json, Members};
use crate::verdict::{Stop, Verdict, choices, violate, violation};

const RULE: &str = "INVALID_VALUE";
/// Nested defaults can expand a small input to any size.
const OUTPUT_BYTES_MAX: usize = 32 << 20;

struct Writer<'a> {
    schema: &'a Schema,
    out: &'a mut Vec<u8>,
    /// A default has one character for each byte.
    is_in_default: bool,
    budget: &'a Budget<'a>,
}

/// One way to write a value as a branch of a union.
struct Candidate<'a> {
    index: i64,
    branch: &'a Type,
    value: &'a Json,
    /// Whether `value` comes from an object whose only member names the branch.
    is_named: bool,
}

pub(crate) fn encode(
    schema: &Schema,
    json: &str,
    out: &mut Vec<u8>,
    budget: &Budget<'_>,
) -> Result<()> {
    let value = Json::parse(json, Dialect::Record, budget)?;
    let mut writer = Writer { schema, out, is_in_default: false, budget };
    match violation(writer.value(&schema.root, &value))? {
        Some(found) => reject!("#{} {}", found.path, found.description),
        None => Ok(()),
    }
}

impl Writer<'_> {
    fn value(&mut self, kind: &Type, value: &Json) -> Verdict {
        let _level = self.budget.nest()?;
        if self.out.len() > OUTPUT_BYTES_MAX {
            reject!("the record is larger than {} MiB", OUTPUT_BYTES_MAX >> 20);
        }
        let count = match (kind, self.schema.body(kind), value) {
            (Type::Union(branches), ..) => return self.union(branches, value),
            (_, Some(Body::Record { fields, .. }), Json::Object(members)) => {
                return self.record(fields, members);
            }
            (Type::Array(inner, _), _, Json::Array(items)) => {
                long(items.len() as i64, self.out);
                for (index, item) in items.iter().enumerate() {
                    self.value(inner, item).map_err(|stop| stop.within(&index.to_string()))?;
                }
                items.len()
            }
            (Type::Map(inner, _), _, Json::Object(members)) => {
                long(members.len() as i64, self.out);
                for (key, item) in members.iter() {
                    sized(key.as_bytes(), self.out);
                    self.value(inner, item).map_err(|stop| stop.within(key))?;
                }
                members.len()
            }
            _ => {
                if self.scalar(kind, value).is_none() {
                    violate!(
                        RULE,
                        "is not a valid {}{}",
                        self.schema.label(kind),
                        self.symbols(kind)
                    );
                }
                return Ok(());
            }
        };
        // An empty block ends an array or a map. Without items, the count above is that block.
        if count > 0 {
            self.out.push(0);
        }
        Ok(())
    }

    fn record(&mut self, fields: &IndexMap<String, Field>, members: &Members) -> Verdict {
        if !self.is_in_default
            && let Some(name) = members.keys().find(|name| !fields.contains_key(*name))
        {
            return Err(Stop::new(RULE, "is not a field of the schema".to_owned()).within(name));
        }
        let was_in_default = self.is_in_default;
        for (name, field) in fields {
            self.is_in_default |= !members.contains_key(name);
            let value = members.get(name).or(field.default.as_ref());
            let written = value.map_or_else(
                || violate!(RULE, "is missing"),
                |value| self.value(&field.kind, value),
            );
            self.is_in_default = was_in_default;
            written.map_err(|stop| stop.within(name))?;
        }
        Ok(())
    }

    fn union(&mut self, branches: &[Type], value: &Json) -> Verdict {
        let schema = self.schema;
        let start = self.out.len();
        let wrapper = value.members().filter(|members| members.len() == 1);
        let named = (0..).zip(branches).filter_map(|(index, branch)| {
            let value = wrapper?.get(schema.label(branch))?;
            Some(Candidate { index, branch, value, is_named: true })
        });
        let unnamed = (0..).zip(branches).map(|(index, branch)| Candidate {
            index,
            branch,
            value,
            is_named: false,
        });
        let all = named.chain(unnamed);
        let is_optional =
            branches.iter().filter(|branch| schema.label(branch) != "null").count() < 2;
        let is_in_default = self.is_in_default;
        // The candidates are tried in the order of their ranks, from 0 to 5.
        let rank = |candidate: &Candidate<'_>| {
            // The decoder prints an optional value without a wrapper, and any other with one.
            let has_printed_form = candidate.is_named != is_optional;
            let form_rank = if has_printed_form { 0 } else { 3 };
            if is_in_default {
                return form_rank;
            }
            // A floating-point type may round a number.
            match schema.label(candidate.branch) {
                "double" => form_rank + 1,
                "float" => form_rank + 2,
                _ => form_rank,
            }
        };
        // A sorted list would take memory for each branch at each level of the record.
        let candidates = (0..6).flat_map(|wanted: usize| {
            all.clone().filter(move |candidate| rank(candidate) == wanted)
        });
        // The first violation inside a branch explains the failure best.
        let mut closest = None;
        for candidate in candidates {
            long(candidate.index, self.out);
            let Some(found) = violation(self.value(candidate.branch, candidate.value))? else {
                let is_guess =
                    !candidate.is_named && value.members().is_some() && !self.is_in_default;
                if is_guess {
                    for other in branches.iter().skip(candidate.index as usize + 1) {
                        self.exclude(other, value)?;
                    }
                }
                return Ok(());
            };
            self.out.truncate(start);
            if closest.is_none() && !found.path.is_empty() {
                closest = Some(found);
            }
        }
        if let Some(found) = closest {
            return Err(Stop::Incompatible(found));
        }
        let symbols =
            branches.iter().map(|branch| self.symbols(branch)).find(|text| !text.is_empty());
        Err(Stop::new(RULE, format!("fits no branch of its union{}", symbols.unwrap_or_default())))
    }

    /// The end of an error message that names the symbols of an enum; empty for other types.
    fn symbols(&self, kind: &Type) -> String {
        match self.schema.body(kind) {
            Some(Body::Enum { symbols, .. }) => choices(symbols.iter()),
            _ => String::new(),
        }
    }

    /// Fails if an object that fits one branch of a union also fits another.
    fn exclude(&mut self, other: &Type, value: &Json) -> Verdict {
        let end = self.out.len();
        let label = self.schema.label(other);
        if violation(self.value(other, value))?.is_none() {
            reject!(
                "an object fits several branches of its union; name one, as in {{\"{label}\": ...}}"
            );
        }
        self.out.truncate(end);
        Ok(())
    }

    /// Writes a primitive, an enum or a fixed. Returns `None` if the value does not fit the type.
    fn scalar(&mut self, kind: &Type, value: &Json) -> Option<()> {
        let Type::Primitive(name, properties) = kind else {
            let definition = self.schema.named(kind)?.definition;
            return match &definition.body {
                Body::Enum { symbols, .. } => {
                    symbols.get_index_of(value.text()?).map(|index| long(index as i64, self.out))
                }
                Body::Fixed { size } => {
                    let bytes = self.bytes(&definition.properties, value, Some(*size as usize))?;
                    (bytes.len() == *size as usize).then(|| self.out.extend(bytes))
                }
                Body::Record { .. } => None,
            };
        };
        let integer = || value.number().or_else(|| logical::time(properties, value.text()?));
        let special = || {
            value
                .text()
                .filter(|text| ["NaN", "Infinity", "-Infinity"].contains(text))?
                .parse::<f32>()
                .ok()
        };
        match *name {
            "null" if *value == Json::Null => {}
            "boolean" => self.out.push(value.boolean()?.into()),
            "int" => long(i32::try_from(integer()?).ok()?.into(), self.out),
            "long" => long(integer()?, self.out),
            "float" => self.out.extend(
                value.number().filter(|it: &f32| it.is_finite()).or_else(special)?.to_le_bytes(),
            ),
            "double" => self.out.extend(
                value
                    .number()
                    .filter(|it: &f64| it.is_finite())
                    .or(special().map(f64::from))?
                    .to_le_bytes(),
            ),
            "string" => sized(value.text()?.as_bytes(), self.out),
            // Confluent's serializers write a top-level value without its length.
            "bytes" if std::ptr::eq(kind, &self.schema.root) => {
                self.out.extend(self.bytes(properties, value, None)?)
            }
            "bytes" => sized(&self.bytes(properties, value, None)?, self.out),
            _ => return None,
        }
        Some(())
    }

    fn bytes(
        &self,
        properties: &Properties,
        value: &Json,
        fixed_size: Option<usize>,
    ) -> Option<Vec<u8>> {
        let logical = fixed_size.map_or_else(
            || Logical::of("bytes", properties),
            |size| Logical::of_fixed(size, properties),
        );
        match (logical, value) {
            (_, Json::String(text)) if self.is_in_default => {
                text.chars().map(|c| c.try_into().ok()).collect()
            }
            (Some(Logical::Decimal { .. }), Json::String(text) | Json::Number(text)) => {
                Some(logical::decimal(properties, text, fixed_size.unwrap_or(0))?.0)
            }
            (Some(Logical::BigDecimal), Json::String(text) | Json::Number(text)) => {
                let (unscaled, scale) = logical::decimal(properties, text, 0)?;
                let mut bytes = Vec::new();
                sized(&unscaled, &mut bytes);
                long(scale, &mut bytes);
                Some(bytes)
            }
            (Some(Logical::Uuid), Json::String(text)) if text.len() == 36 && text.contains('-') => {
                Some(u128::from_str_radix(&text.replace('-', ""), 16).ok()?.to_be_bytes().into())
            }
            _ => STANDARD.decode(value.text()?).ok(),
        }
    }
}

fn long(number: i64, out: &mut Vec<u8>) {
    encode_varint(((number << 1) ^ (number >> 63)) as u64, out);
}

fn sized(bytes: &[u8], out: &mut Vec<u8>) {
    long(bytes.len() as i64, out);
    out.extend(bytes);
}
