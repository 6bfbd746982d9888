//! The schema resolution of the Avro specification. Like Java's `SchemaCompatibility`, it ignores logical types.

use indexmap::IndexMap;

use super::{Body, Field, Named, Schema, Type, split};
use crate::budget::Budget;
use crate::verdict::{Memo, Stop, Verdict, violate, violation};

struct Checker<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    memo: Memo,
    budget: &'a Budget<'a>,
}

pub(crate) fn check(reader: &Schema, writer: &Schema, budget: &Budget<'_>) -> Verdict {
    Checker { reader, writer, memo: Memo::default(), budget }.kind(&reader.root, &writer.root)
}

impl Checker<'_> {
    fn kind(&mut self, reader: &Type, writer: &Type) -> Verdict {
        let _level = self.budget.nest()?;
        match (reader, writer) {
            (_, Type::Union(branches)) => {
                branches.iter().try_for_each(|branch| self.kind(reader, branch))
            }
            (Type::Union(branches), _) => self.any_branch(branches, writer),
            (Type::Array(reader, _), Type::Array(writer, _))
            | (Type::Map(reader, _), Type::Map(writer, _)) => self.kind(reader, writer),
            (Type::Primitive(reader, _), Type::Primitive(writer, _))
                if is_promotable(writer, reader) =>
            {
                Ok(())
            }
            _ => {
                if let Some((reader, writer)) =
                    self.reader.named(reader).zip(self.writer.named(writer))
                {
                    let pair = [reader.index, writer.index];
                    return self.memo.begin(pair).unwrap_or_else(|| {
                        let verdict = self.named(reader, writer);
                        self.memo.finish(pair, verdict, self.budget)
                    });
                }
                let (reader, writer) = (self.reader.label(reader), self.writer.label(writer));
                violate!("TYPE_MISMATCH", "the reader's {reader} cannot read the writer's {writer}")
            }
        }
    }

    fn any_branch(&mut self, branches: &[Type], writer: &Type) -> Verdict {
        let (label, named) = (self.writer.label(writer), self.writer.named(writer));
        let mut closest = None;
        for branch in branches {
            self.budget.check_time()?;
            if self
                .reader
                .named(branch)
                .is_some_and(|reader| !named.is_some_and(|writer| has_name(reader, writer)))
            {
                continue;
            }
            let Some(found) = violation(self.kind(branch, writer))? else { return Ok(()) };
            if self.reader.label(branch) == label {
                closest = Some(found);
            }
        }
        match closest {
            Some(found) => Err(Stop::Incompatible(found)),
            None => violate!(
                "MISSING_UNION_BRANCH",
                "the reader's union has no branch for the writer's {label}"
            ),
        }
    }

    fn named(&mut self, reader: Named<'_>, writer: Named<'_>) -> Verdict {
        let (name, written) = (reader.name, writer.name);
        if !has_name(reader, writer) {
            violate!(
                "NAME_MISMATCH",
                "the reader's {name} is named {written} by the writer; add an alias"
            );
        }
        match (&reader.definition.body, &writer.definition.body) {
            (Body::Record { fields, .. }, Body::Record { fields: written, .. }) => {
                for (name, field) in fields {
                    self.field(name, field, written).map_err(|stop| stop.within(name))?;
                }
            }
            (Body::Enum { symbols, default }, Body::Enum { symbols: written, .. }) => {
                if let (None, Some(symbol)) = (default, written.difference(symbols).next()) {
                    violate!(
                        "MISSING_ENUM_SYMBOLS",
                        "the reader's enum {name} has neither the symbol {symbol:.200} nor a default"
                    );
                }
            }
            (Body::Fixed { size }, Body::Fixed { size: written }) => {
                if size != written {
                    violate!(
                        "FIXED_SIZE_MISMATCH",
                        "{name} has {size} bytes for the reader and {written} for the writer"
                    );
                }
            }
            (reader, writer) => {
                let (reader, writer) = (reader.keyword(), writer.keyword());
                violate!(
                    "TYPE_MISMATCH",
                    "the reader's {reader} cannot read the writer's {writer}"
                );
            }
        }
        Ok(())
    }

    fn field(
        &mut self,
        name: &String,
        field: &Field,
        written: &IndexMap<String, Field>,
    ) -> Verdict {
        self.budget.check_time()?;
        let names = field.aliases.iter().filter(|alias| *alias != name).chain([name]);
        let mut found = names.filter_map(|name| written.get(name));
        match (found.next(), found.next()) {
            (Some(written), None) => self.kind(&field.kind, &written.kind),
            (Some(_), Some(_)) => violate!(
                "AMBIGUOUS_ALIAS",
                "the field {name:.200} matches several fields of the writer"
            ),
            (None, _) if field.default.is_some() => Ok(()),
            (None, _) => violate!(
                "READER_FIELD_MISSING_DEFAULT_VALUE",
                "the writer lacks the field {name:.200}, and the reader has no default for it"
            ),
        }
    }
}

fn has_name(reader: Named<'_>, writer: Named<'_>) -> bool {
    split(reader.name).1 == split(writer.name).1 || reader.definition.aliases.contains(writer.name)
}

fn is_promotable(from: &str, to: &str) -> bool {
    from == to
        || matches!(
            (from, to),
            ("int", "long")
                | ("int" | "long", "float")
                | ("int" | "long" | "float", "double")
                | ("string", "bytes")
                | ("bytes", "string")
        )
}
