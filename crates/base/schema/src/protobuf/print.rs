//! Prints a descriptor as .proto source: the file, enums, services and extensions.

use std::collections::HashSet;

use prost_reflect::Value;
use tidelog_types::schema::SCHEMA_BYTES_MAX;

use super::descriptor::{Descriptor, Element};
use super::options::{bracketed, options, string};
use crate::InvalidSchema;
use crate::error::quote;

pub(super) type Result<T = ()> = std::result::Result<T, InvalidSchema>;

pub(super) fn print(descriptor: &Descriptor) -> Result<String> {
    let file = descriptor.file();
    let is_proto3 = match file.text("syntax") {
        "" | "proto2" => false,
        "proto3" => true,
        other => {
            let cause = format!("syntax {} is not supported: use proto2 or proto3", quote(other));
            return Err(InvalidSchema::new(cause));
        }
    };
    let mut printer = Printer { out: String::new(), depth: 0, is_proto3 };
    printer.file(file)?;
    Ok(printer.out)
}

pub(super) struct Printer {
    out: String,
    depth: usize,
    pub(super) is_proto3: bool,
}

impl Printer {
    fn file(&mut self, file: Element<'_>) -> Result {
        self.line(if self.is_proto3 { "syntax = \"proto3\";" } else { "syntax = \"proto2\";" })?;
        let mut scope = String::new();
        if !file.text("package").is_empty() {
            self.line(&format!("package {};", file.identifier("package")?))?;
            scope = format!(".{}", file.text("package"));
        }
        let indexes = |field| file.list(field).iter().filter_map(Value::as_i32).collect();
        let [public, weak]: [HashSet<i32>; 2] =
            ["public_dependency", "weak_dependency"].map(indexes);
        for (path, index) in file.list("dependency").iter().filter_map(Value::as_str).zip(0..) {
            let modifier = match (public.contains(&index), weak.contains(&index)) {
                (true, _) => "public ",
                (_, true) => "weak ",
                _ => "",
            };
            self.line(&format!("import {modifier}{};", string(path)))?;
        }
        self.options(file)?;
        for message in file.children("message_type") {
            self.message(message, &scope)?;
        }
        self.enums_and_extensions(file)?;
        file.children("service").into_iter().try_for_each(|service| self.service(service))
    }

    pub(super) fn enums_and_extensions(&mut self, parent: Element<'_>) -> Result {
        for element in parent.children("enum_type") {
            self.open(&format!("enum {}", element.identifier("name")?))?;
            self.options(element)?;
            for value in element.children("value") {
                let (name, number) =
                    (value.identifier("name")?, value.number("number").unwrap_or(0));
                self.line(&format!("{name} = {number}{};", bracketed(&options(value))))?;
            }
            self.reserved(element, 0)?;
            self.close()?;
        }
        for field in parent.children("extension") {
            self.open(&format!("extend {}", field.identifier("extendee")?))?;
            self.plain_field(field, self.label(field))?;
            self.close()?;
        }
        Ok(())
    }

    fn service(&mut self, service: Element<'_>) -> Result {
        self.open(&format!("service {}", service.identifier("name")?))?;
        self.options(service)?;
        for method in service.children("method") {
            let stream = |flag| if method.flag(flag) { "stream " } else { "" };
            self.open(&format!(
                "rpc {}({}{}) returns ({}{})",
                method.identifier("name")?,
                stream("client_streaming"),
                method.identifier("input_type")?,
                stream("server_streaming"),
                method.identifier("output_type")?,
            ))?;
            self.options(method)?;
            self.close()?;
        }
        self.close()
    }

    /// `excess` is 1 for a message, whose ranges exclude their ends, and 0 for an enum.
    pub(super) fn reserved(&mut self, parent: Element<'_>, excess: i64) -> Result {
        for element in parent.children("reserved_range") {
            self.line(&format!("reserved {};", range(element, excess)))?;
        }
        let mut names = parent.list("reserved_name").iter().filter_map(Value::as_str);
        names.try_for_each(|name| self.line(&format!("reserved {};", string(name))))
    }

    pub(super) fn options(&mut self, element: Element<'_>) -> Result {
        options(element).iter().try_for_each(|option| self.line(&format!("option {option};")))
    }

    pub(super) fn open(&mut self, header: &str) -> Result {
        if self.depth == 0 {
            self.out.push('\n');
        }
        self.line(&format!("{header} {{"))?;
        self.depth += 1;
        Ok(())
    }

    pub(super) fn close(&mut self) -> Result {
        self.depth -= 1;
        self.line("}")
    }

    pub(super) fn line(&mut self, line: &str) -> Result {
        self.out.extend(std::iter::repeat_n("  ", self.depth).chain([line, "\n"]));
        // Full names and indentation make the printed source longer than the author's.
        if self.out.len() > 8 * SCHEMA_BYTES_MAX {
            return Err(InvalidSchema::new("the schema is too large when printed with full names"));
        }
        Ok(())
    }
}

pub(super) fn range(range: Element<'_>, excess: i64) -> String {
    let bound = |field| i64::from(range.number(field).unwrap_or(0));
    match (bound("start"), bound("end") - excess) {
        (start, last) if start == last => start.to_string(),
        // Only the ranges of a message set go beyond the largest field number.
        (start, 536_870_911..) if excess == 1 => format!("{start} to max"),
        (start, last) => format!("{start} to {last}"),
    }
}
