//! Parses the text of a proto2 or proto3 file.

use super::ast::{
    Constant, Enum, Extend, Field, File, Import, Message, Method, Oneof, Options, Reserved,
    Service, TypeName, Value,
};
use super::lexer::Lexer;
use crate::budget::{Budget, Result, exceed, reject};

/// The limit on open blocks. `protoc` allows 31 nested messages.
const NESTING_MAX: usize = 40;

struct Parser<'a> {
    lexer: Lexer<'a>,
    is_proto3: bool,
    depth: usize,
    budget: &'a Budget<'a>,
}

pub(super) fn parse(text: &str, budget: &Budget<'_>) -> Result<File> {
    budget.allocate(text.len())?;
    let mut parser = Parser { lexer: Lexer::new(text, budget), is_proto3: false, depth: 0, budget };
    let mut file = File::default();
    if parser.lexer.take("edition") {
        reject!(
            "Protobuf editions are not supported, because Confluent's clients cannot read them; use proto2 or proto3"
        );
    }
    if parser.lexer.take("syntax") {
        parser.lexer.expect("=")?;
        let syntax = file.syntax.insert(parser.lexer.string()?);
        if syntax != "proto2" && syntax != "proto3" {
            reject!("the syntax {syntax:.200} is unknown; use proto2 or proto3");
        }
        parser.lexer.expect(";")?;
        parser.is_proto3 = file.is_proto3();
    }
    while !parser.lexer.peek().is_empty() {
        parser.top_level(&mut file)?;
    }
    Ok(file)
}

impl Parser<'_> {
    fn top_level(&mut self, file: &mut File) -> Result<()> {
        if file.package.is_empty() && self.lexer.take("package") {
            self.lexer.name()?.trim_start_matches('.').clone_into(&mut file.package);
        } else if self.lexer.take("import") {
            let modifier = ["public ", "weak "]
                .into_iter()
                .find(|word| self.lexer.take(word.trim_end()))
                .unwrap_or_default();
            file.imports.push(Import { modifier, path: self.lexer.string()? });
        } else if self.lexer.take("service") {
            return self.service().map(|service| file.services.push(service));
        } else if self.option_statement(&mut file.body.options)?
            || self.declaration(&mut file.body)?
        {
            return Ok(());
        } else if self.lexer.peek() != ";" {
            return self.lexer.expected("a declaration");
        }
        self.lexer.expect(";")
    }

    /// Calls `item` until the token `end`, skipping separators.
    fn until(&mut self, end: &str, item: &mut dyn FnMut(&mut Self) -> Result<()>) -> Result<()> {
        self.budget.allocate(128)?;
        self.depth += 1;
        if self.depth > NESTING_MAX {
            exceed!("the schema nests more than {NESTING_MAX} levels");
        }
        while !self.lexer.take(end) {
            if !self.lexer.take(";") && !self.lexer.take(",") {
                item(self)?;
            }
        }
        self.depth -= 1;
        Ok(())
    }

    /// Parses statements in braces, and returns the options among them.
    fn block(&mut self, statement: &mut dyn FnMut(&mut Self) -> Result<()>) -> Result<Options> {
        let mut options = Options::new();
        self.lexer.expect("{")?;
        self.until("}", &mut |this| {
            if this.option_statement(&mut options)? { Ok(()) } else { statement(this) }
        })?;
        Ok(options)
    }

    /// Parses a type or an extension block, if one follows.
    fn declaration(&mut self, parent: &mut Message) -> Result<bool> {
        if self.lexer.take("message") {
            let name = self.lexer.identifier()?;
            parent.messages.push(self.message(name)?);
        } else if self.lexer.take("enum") {
            parent.enums.push(self.enumeration()?);
        } else if self.lexer.take("extend") {
            let (target, mut fields) = (TypeName::new(self.lexer.name()?), Vec::new());
            self.lexer.expect("{")?;
            self.until("}", &mut |this| this.field().map(|field| fields.push(field)))?;
            parent.extends.push(Extend { target, fields });
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn message(&mut self, name: String) -> Result<Message> {
        let mut message = Message { name, ..Message::default() };
        message.options = self.block(&mut |this| {
            if this.lexer.take("reserved") {
                message.reserved.push(this.ranges()?);
                this.lexer.expect(";")?;
            } else if this.lexer.take("extensions") {
                message.extension_ranges.push((this.ranges()?, this.bracketed_options()?));
                this.lexer.expect(";")?;
            } else if this.lexer.take("oneof") {
                let (name, mut fields) = (this.lexer.identifier()?, Vec::new());
                let options =
                    this.block(&mut |this| this.field().map(|field| fields.push(field)))?;
                if fields.iter().any(|field| field.label.is_some() || field.key.is_some()) {
                    reject!("the oneof {name} has a map or a field with a label");
                }
                message.oneofs.push(Oneof { name, options, fields });
            } else if !this.declaration(&mut message)? {
                message.fields.push(this.field()?);
            }
            Ok(())
        })?;
        Ok(message)
    }

    fn field(&mut self) -> Result<Field> {
        let label =
            ["optional", "required", "repeated"].into_iter().find(|label| self.lexer.take(label));
        let (mut key, mut kind) = (None, self.lexer.name()?);
        if kind == "map" && label.is_none() && self.lexer.take("<") {
            key = Some(self.lexer.name()?);
            self.lexer.expect(",")?;
            kind = self.lexer.name()?;
            self.lexer.expect(">")?;
        }
        let name = self.lexer.identifier()?;
        if self.is_proto3 && label == Some("required") {
            reject!("the field {name} is required, which proto3 does not allow");
        }
        self.lexer.expect("=")?;
        let (number, options) = (self.lexer.integer()?, self.bracketed_options()?);
        let mut field =
            Field { label, key, kind: TypeName::new(kind), name, number, options, group: None };
        if field.kind.written == "group" && field.key.is_none() && self.lexer.peek() == "{" {
            field.kind = TypeName::new(&field.name);
            field.group = Some(self.message(field.name.clone())?.into());
        } else {
            self.lexer.expect(";")?;
        }
        Ok(field)
    }

    fn enumeration(&mut self) -> Result<Enum> {
        let mut found = Enum { name: self.lexer.identifier()?, ..Enum::default() };
        found.options = self.block(&mut |this| {
            let name = this.lexer.identifier()?;
            if name == "reserved" && this.lexer.peek() != "=" {
                found.reserved.push(this.ranges()?);
            } else {
                this.lexer.expect("=")?;
                found.constants.push(Constant {
                    name,
                    number: this.lexer.integer()?,
                    options: this.bracketed_options()?,
                });
            }
            this.lexer.expect(";")
        })?;
        Ok(found)
    }

    fn ranges(&mut self) -> Result<Vec<Reserved>> {
        let mut ranges = Vec::new();
        while ranges.is_empty() || self.lexer.take(",") {
            if self.lexer.is_at_string() {
                ranges.push(Reserved::Name(self.lexer.string()?));
                continue;
            }
            let start = self.lexer.integer()?;
            let end = if !self.lexer.take("to") {
                Some(start)
            } else if self.lexer.take("max") {
                None
            } else {
                Some(self.lexer.integer()?)
            };
            ranges.push(Reserved::Range(start, end));
        }
        Ok(ranges)
    }

    fn service(&mut self) -> Result<Service> {
        let (name, mut methods) = (self.lexer.identifier()?, Vec::new());
        let options = self.block(&mut |this| {
            this.lexer.expect("rpc")?;
            let (name, request) = (this.lexer.identifier()?, this.method_type()?);
            this.lexer.expect("returns")?;
            let types = [request, this.method_type()?];
            let options = if this.lexer.take(";") {
                Options::new()
            } else {
                this.block(&mut |this| this.lexer.expected("option"))?
            };
            methods.push(Method { name, types, options });
            Ok(())
        })?;
        Ok(Service { name, options, methods })
    }

    fn method_type(&mut self) -> Result<(TypeName, bool)> {
        self.lexer.expect("(")?;
        let (is_stream, name) = (self.lexer.take("stream"), self.lexer.name()?);
        self.lexer.expect(")")?;
        Ok((TypeName::new(name), is_stream))
    }

    fn option_statement(&mut self, options: &mut Options) -> Result<bool> {
        let is_option = self.lexer.take("option");
        if is_option {
            options.push(self.option()?);
            self.lexer.expect(";")?;
        }
        Ok(is_option)
    }

    fn bracketed_options(&mut self) -> Result<Options> {
        let mut options = Options::new();
        if self.lexer.take("[") {
            self.until("]", &mut |this| this.option().map(|option| options.push(option)))?;
        }
        Ok(options)
    }

    fn option(&mut self) -> Result<(String, Value)> {
        let mut name = String::new();
        while name.is_empty() || self.lexer.peek().starts_with('.') {
            if !name.is_empty() && self.lexer.take(".") {
                name.push('.');
            }
            if self.lexer.take("(") {
                name.extend(["(", &self.lexer.name()?, ")"]);
                self.lexer.expect(")")?;
            } else {
                name.push_str(&self.lexer.name()?);
            }
        }
        if name.matches('.').count() > NESTING_MAX {
            exceed!("the option {name:.100} nests more than {NESTING_MAX} levels");
        }
        self.lexer.expect("=")?;
        Ok((name, self.value()?))
    }

    fn value(&mut self) -> Result<Value> {
        if self.lexer.is_at_string() {
            return self.lexer.bytes().map(Value::Text);
        }
        if self.lexer.take("[") {
            let mut items = Vec::new();
            self.until("]", &mut |this| this.value().map(|item| items.push(item)))?;
            return Ok(Value::List(items));
        }
        let Some((_, end)) =
            [("{", "}"), ("<", ">")].into_iter().find(|(start, _)| self.lexer.take(start))
        else {
            return self.lexer.word().map(Value::Word);
        };
        let mut members = Options::new();
        self.until(end, &mut |this| {
            let key = this.key()?;
            this.lexer.take(":");
            this.value().map(|value| members.push((key, value)))
        })?;
        Ok(Value::Map(members))
    }

    /// A field, an extension or a type URL in an option's value.
    fn key(&mut self) -> Result<String> {
        if !self.lexer.take("[") {
            return self.lexer.identifier();
        }
        let mut name = self.lexer.name()?;
        if self.lexer.take("/") {
            name.extend(["/", &self.lexer.name()?]);
        }
        self.lexer.expect("]")?;
        Ok(format!("[{name}]"))
    }
}
