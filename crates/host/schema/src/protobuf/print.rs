//! Prints a `.proto` file in the layout that Confluent's registry stores.

use super::ast::{Enum, Extend, Field, File, Message, Options, Reserved, Service, Value};

#[derive(Default)]
struct Printer {
    text: String,
    indent: usize,
}

pub(super) fn print(file: &File) -> String {
    let mut out = Printer::default();
    if let Some(syntax) = &file.syntax {
        out.write(&format!("syntax = {};\n", quote(syntax.as_bytes())));
    }
    if !file.package.is_empty() {
        out.write(&format!("package {};\n", file.package));
    }
    out.separate(file.imports.len());
    for modifier in ["", "public ", "weak "] {
        for import in file.imports.iter().filter(|import| import.modifier == modifier) {
            out.write(&format!("import {modifier}{};\n", quote(import.path.as_bytes())));
        }
    }
    let Message { options, messages, enums, extends, .. } = &file.body;
    out.separate(options.len());
    options.iter().for_each(|option| out.option_statement(option));
    out.separate(messages.len() + enums.len());
    messages.iter().for_each(|message| out.message(message));
    enums.iter().for_each(|enumeration| out.enumeration(enumeration));
    out.separate(extends.len());
    extends.iter().for_each(|extend| out.extend(extend));
    out.separate(file.services.len());
    file.services.iter().for_each(|service| out.service(service));
    out.text
}

impl Printer {
    /// Appends text that has at most a final line break. Empty lines are indented too.
    fn write(&mut self, text: &str) {
        if self.text.ends_with('\n') {
            self.text.extend(std::iter::repeat_n("  ", self.indent));
        }
        self.text.push_str(text);
    }

    /// Begins a section with this many items.
    fn separate(&mut self, items: usize) {
        if items > 0 {
            self.write("\n");
        }
    }

    fn indented<T>(&mut self, items: &[T], print: fn(&mut Self, &T)) {
        self.indent += 1;
        items.iter().for_each(|item| print(self, item));
        self.indent -= 1;
    }

    fn section<T>(&mut self, items: &[T], print: fn(&mut Self, &T)) {
        self.separate(items.len());
        self.indented(items, print);
    }

    /// Prints one item per line, with commas.
    fn list<T>(&mut self, [open, close]: [&str; 2], items: &[T], print: fn(&mut Self, &T)) {
        self.write(&format!("{open}\n"));
        for (index, item) in items.iter().enumerate() {
            self.indented(std::slice::from_ref(item), print);
            self.write(if index + 1 < items.len() { ",\n" } else { "\n" });
        }
        self.write(close);
    }

    fn message(&mut self, message: &Message) {
        self.write(&format!("message {}", message.name));
        self.body(message);
    }

    fn body(&mut self, message: &Message) {
        self.write(" {");
        self.section(&message.reserved, |out, list| {
            out.write(&format!("reserved {};\n", ranges(list)))
        });
        self.section(&message.options, Self::option_statement);
        self.section(&message.fields, Self::field);
        self.section(&message.oneofs, |out, oneof| {
            out.write(&format!("oneof {} {{", oneof.name));
            out.section(&oneof.options, Self::option_statement);
            out.section(&oneof.fields, Self::field);
            out.write("}\n");
        });
        self.section(&message.extension_ranges, |out, (list, options)| {
            out.write(&format!("extensions {}", ranges(list)));
            out.bracketed_options(options);
            out.write(";\n");
        });
        self.section(&message.extends, Self::extend);
        self.separate(message.messages.len() + message.enums.len());
        self.indented(&message.messages, Self::message);
        self.indented(&message.enums, Self::enumeration);
        self.write("}\n");
    }

    fn field(&mut self, Field { label, key, kind, name, number, options, group }: &Field) {
        let kind = match (key, group) {
            (Some(key), _) => &format!("map<{key}, {}>", kind.written),
            (_, Some(_)) => "group",
            _ => &kind.written,
        };
        self.write(format!("{} {kind} {name} = {number}", label.unwrap_or_default()).trim_start());
        self.bracketed_options(options);
        match group {
            Some(group) => self.body(group),
            None => self.write(";\n"),
        }
    }

    fn enumeration(&mut self, Enum { name, options, reserved, constants }: &Enum) {
        self.write(&format!("enum {name} {{"));
        self.section(reserved, |out, list| out.write(&format!("reserved {};\n", ranges(list))));
        self.separate(options.len() + constants.len());
        self.indented(options, Self::option_statement);
        self.indented(constants, |out, constant| {
            out.write(&format!("{} = {}", constant.name, constant.number));
            out.bracketed_options(&constant.options);
            out.write(";\n");
        });
        self.write("}\n");
    }

    fn extend(&mut self, extend: &Extend) {
        self.write(&format!("extend {} {{", extend.target.written));
        self.section(&extend.fields, Self::field);
        self.write("}\n");
    }

    fn service(&mut self, service: &Service) {
        self.write(&format!("service {} {{", service.name));
        self.section(&service.options, Self::option_statement);
        self.section(&service.methods, |out, method| {
            let types = method.types.each_ref();
            let [request, response] = types.map(|(kind, is_stream)| {
                format!("{}{}", if *is_stream { "stream " } else { "" }, kind.written)
            });
            out.write(&format!("rpc {} ({request}) returns ({response})", method.name));
            if !method.options.is_empty() {
                out.write(" {");
                out.section(&method.options, Self::option_statement);
                out.write("}");
            }
            out.write(";\n");
        });
        self.write("}\n");
    }

    fn option_statement(&mut self, option: &(String, Value)) {
        self.write("option ");
        self.option(option);
        self.write(";\n");
    }

    fn bracketed_options(&mut self, options: &Options) {
        let mut options: Vec<_> = options.iter().collect();
        options
            .sort_by_key(|(name, _)| ["default", "json_name"].iter().position(|last| last == name));
        match options[..] {
            [] => {}
            [option] => {
                self.write(" [");
                self.option(option);
                self.write("]");
            }
            _ => self.list([" [", "]"], &options, |out, option| out.option(option)),
        }
    }

    fn option(&mut self, (name, value): &(String, Value)) {
        self.write(&format!("{name} = "));
        self.value(value);
    }

    fn value(&mut self, value: &Value) {
        match value {
            Value::Word(word) => self.write(word),
            Value::Text(bytes) => self.write(&quote(bytes)),
            Value::List(items) => self.list(["[", "]"], items, Self::value),
            Value::Map(members) => self.list(["{", "}"], members, |out, (key, value)| {
                out.write(&format!("{key}: "));
                out.value(value);
            }),
        }
    }
}

fn ranges(list: &[Reserved]) -> String {
    let print = |reserved: &Reserved| match reserved {
        Reserved::Name(name) => quote(name.as_bytes()),
        Reserved::Range(start, None) => format!("{start} to max"),
        Reserved::Range(start, Some(end)) if start == end => start.to_string(),
        Reserved::Range(start, Some(end)) => format!("{start} to {end}"),
    };
    list.iter().map(print).collect::<Vec<_>>().join(", ")
}

fn quote(bytes: &[u8]) -> String {
    let mut text = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' | '\'' | '\\' | '\n' | '\r' | '\t' => text.extend(c.escape_default()),
                ..' ' => text.push_str(&format!("\\{:03o}", u32::from(c))),
                _ => text.push(c),
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("\\{byte:03o}")));
    }
    text + "\""
}
