//! Translates a JSON response into the XML of the query protocol.
//!
//! A list repeats its element without a wrapper, and a map is such a list of pairs. Element names
//! come only from the handlers. Everything that a user has chosen is text.

use quick_xml::escape::partial_escape;
use serde_json::Value;

use crate::failure::Failure;
use crate::record::is_allowed;

const NAMESPACE: &str = "http://queue.amazonaws.com/doc/2012-11-05/";

/// The response to `action`, which must be one that the listener has.
pub(crate) fn response(action: &str, result: &Value, request_id: &str) -> String {
    let mut xml = Xml { text: String::new(), action };
    xml.element(&format!("{action}Result"), result);
    xml.wrap("ResponseMetadata", |xml| xml.leaf("RequestId", request_id));
    document(&format!("{action}Response"), &xml.text)
}

pub(crate) fn error(failure: &Failure, request_id: &str) -> String {
    let mut xml = Xml { text: String::new(), action: "" };
    xml.wrap("Error", |xml| {
        xml.leaf("Type", failure.fault());
        xml.leaf("Code", &failure.query_code());
        xml.leaf("Message", &failure.message);
    });
    xml.leaf("RequestId", request_id);
    document("ErrorResponse", &xml.text)
}

fn document(root: &str, content: &str) -> String {
    format!(
        r#"<?xml version="1.0" encoding="UTF-8"?><{root} xmlns="{NAMESPACE}">{content}</{root}>"#
    )
}

struct Xml<'a> {
    text: String,
    action: &'a str,
}

impl Xml<'_> {
    fn element(&mut self, name: &str, value: &Value) {
        match value {
            Value::Null => {}
            Value::String(text) => self.leaf(name, text),
            Value::Bool(_) | Value::Number(_) => self.leaf(name, &value.to_string()),
            Value::Array(items) => items.iter().for_each(|item| self.element(name, item)),
            Value::Object(members) => self.wrap(name, |xml| {
                members.iter().for_each(|(member, value)| xml.member(member, value));
            }),
        }
    }

    fn member(&mut self, member: &str, value: &Value) {
        match member {
            "Attributes" => self.map("Attribute", "Name", value),
            "MessageAttributes" => self.map("MessageAttribute", "Name", value),
            "Tags" => self.map("Tag", "Key", value),
            "Messages" => self.element("Message", value),
            "QueueUrls" | "queueUrls" => self.element("QueueUrl", value),
            "Failed" => self.element("BatchResultErrorEntry", value),
            "Successful" | "Results" => self.element(&format!("{}ResultEntry", self.action), value),
            _ => self.element(member, value),
        }
    }

    fn map(&mut self, name: &str, key_name: &str, map: &Value) {
        for (key, value) in map.as_object().into_iter().flatten() {
            self.wrap(name, |xml| {
                xml.leaf(key_name, key);
                xml.element("Value", value);
            });
        }
    }

    fn leaf(&mut self, name: &str, text: &str) {
        // XML cannot express some characters, even when they are escaped.
        let text = text.replace(|character| !is_allowed(character), "\u{fffd}");
        self.wrap(name, |xml| xml.text.push_str(&partial_escape(text)));
    }

    fn wrap(&mut self, name: &str, content: impl FnOnce(&mut Self)) {
        self.text.extend(["<", name, ">"]);
        content(self);
        self.text.extend(["</", name, ">"]);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_and_values_of_a_map_stay_text() {
        let xml = response("ListQueueTags", &json!({"Tags": {"<a>": "]]>&\r\0"}}), "1");
        let tag = "<Tag><Key>&lt;a&gt;</Key><Value>]]&gt;&amp;&#13;\u{fffd}</Value></Tag>";
        assert!(
            xml.contains(&format!("<ListQueueTagsResult>{tag}</ListQueueTagsResult>")),
            "{xml}"
        );
    }
}
