//! Translates a request of the query protocol into its JSON form.
//!
//! The request is a form, whose names are paths. A list has numbered elements, and a map is a list
//! of pairs:
//!
//! ```text
//! Action=SetQueueAttributes&Attribute.1.Name=DelaySeconds&Attribute.1.Value=5
//! {"Attributes": {"DelaySeconds": "5"}}
//! ```

use std::borrow::Cow;

use percent_encoding::percent_decode;
use serde_json::{Map, Value};

use crate::failure::Failure;

/// The `Version` with which SDKs call Amazon SNS.
const SNS_VERSION: &str = "2010-03-31";

/// The most parts of a name. An attribute's list in an entry of a batch has seven.
const DEPTH_MAX: usize = 8;

/// What a part of a name stands for in JSON.
#[derive(Clone, Copy, Debug)]
enum Shape {
    /// A text, or a structure.
    Plain,
    Integer,
    List(&'static str),
    /// The member, and the name of a pair's key.
    Map(&'static str, &'static str),
}

impl Shape {
    /// SDKs disagree on whether some names are singular.
    fn of(name: &str) -> Self {
        match name {
            "Attribute" | "Attributes" => Self::Map("Attributes", "Name"),
            "MessageAttribute" | "MessageAttributes" => Self::Map("MessageAttributes", "Name"),
            "MessageSystemAttribute" | "MessageSystemAttributes" => {
                Self::Map("MessageSystemAttributes", "Name")
            }
            "Tag" | "Tags" | "tags" => Self::Map("Tags", "Key"),
            "AttributeName" | "AttributeNames" => Self::List("AttributeNames"),
            "MessageAttributeName" | "MessageAttributeNames" => Self::List("MessageAttributeNames"),
            "MessageSystemAttributeName" | "MessageSystemAttributeNames" => {
                Self::List("MessageSystemAttributeNames")
            }
            "TagKey" | "TagKeys" => Self::List("TagKeys"),
            "StringListValue" => Self::List("StringListValues"),
            "BinaryListValue" => Self::List("BinaryListValues"),
            "ChangeMessageVisibilityBatchRequestEntry"
            | "DeleteMessageBatchRequestEntry"
            | "SendMessageBatchRequestEntry"
            | "Entries" => Self::List("Entries"),
            "DelaySeconds"
            | "MaxNumberOfMessages"
            | "MaxNumberOfMessagesPerSecond"
            | "MaxResults"
            | "VisibilityTimeout"
            | "WaitTimeSeconds" => Self::Integer,
            _ => Self::Plain,
        }
    }
}

/// One parameter of the form.
#[derive(Debug)]
struct Field {
    /// The parts of the name that are not handled yet, the last one first.
    path: Vec<String>,
    value: String,
}

/// Returns the action and its parameters. Old SDKs name the queue only in the request's `path`.
pub(crate) fn parse(path: &str, form: &[u8]) -> Result<(String, Value), Failure> {
    let pairs = form.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty());
    let mut parameters = structure(pairs.map(Field::decode).collect::<Result<_, _>>()?)?;
    if parameters.get("Version").is_some_and(|version| version == SNS_VERSION) {
        return Err(Failure::unsupported(
            "Amazon SNS: bind the queues to an exchange, or let several queues read one topic",
        ));
    }
    let Some(Value::String(action)) = parameters.remove("Action") else {
        return Err(Failure::new("MissingAction", "the request has no Action"));
    };
    if path != "/" {
        parameters.entry("QueueUrl").or_insert_with(|| path.into());
    }
    if action == "CreateQueue"
        && let Some(tags) = parameters.remove("Tags")
    {
        parameters.insert("tags".to_owned(), tags);
    }
    Ok((action, parameters.into()))
}

/// An upper bound on the values that a form has once it is parsed.
pub(crate) fn count_values(form: &[u8]) -> usize {
    let parts = |pair: &[u8]| {
        let name = pair.split(|byte| *byte == b'=').next().unwrap_or_default();
        1 + name.iter().filter(|byte| b".%".contains(byte)).count()
    };
    form.split(|byte| *byte == b'&').map(parts).sum()
}

impl Field {
    fn decode(pair: &[u8]) -> Result<Self, Failure> {
        let mut halves = pair.splitn(2, |byte| *byte == b'=');
        let name = decode(halves.next().unwrap_or_default());
        let name = name.ok_or_else(|| malformed("a parameter's name is not UTF-8"))?;
        let path = Vec::from_iter(name.rsplit('.').take(DEPTH_MAX + 1).map(str::to_owned));
        if path.len() > DEPTH_MAX {
            return Err(malformed(format!("{name:.100} has more than {DEPTH_MAX} parts")));
        }
        let value = decode(halves.next().unwrap_or_default());
        Ok(Self {
            path,
            value: value.ok_or_else(|| malformed(format!("{name:.100} is not UTF-8")))?,
        })
    }
}

/// Returns `None` if the text is not UTF-8. Replacing such bytes would change a message silently.
fn decode(encoded: &[u8]) -> Option<String> {
    let mut decoded = Vec::with_capacity(encoded.len());
    for word in encoded.split(|byte| *byte == b'+') {
        decoded.extend_from_slice(&Cow::from(percent_decode(word)));
        decoded.push(b' ');
    }
    decoded.pop();
    String::from_utf8(decoded).ok()
}

/// Removes the next part of each name, and groups the fields by it. Numbers are in numeric order.
fn group(fields: Vec<Field>) -> Vec<(String, Vec<Field>)> {
    let split = |mut field: Field| (field.path.pop().unwrap_or_default(), field);
    let mut fields = Vec::from_iter(fields.into_iter().map(split));
    fields.sort_by(|(a, _), (b, _)| (a.len(), a).cmp(&(b.len(), b)));
    let mut groups: Vec<(String, Vec<Field>)> = Vec::new();
    for (name, field) in fields {
        match groups.last_mut() {
            Some((last, group)) if *last == name => group.push(field),
            _ => groups.push((name, vec![field])),
        }
    }
    groups
}

fn structure(fields: Vec<Field>) -> Result<Map<String, Value>, Failure> {
    let mut members = Map::new();
    for (name, fields) in group(fields) {
        let (member, value) = match Shape::of(&name) {
            Shape::Plain => (name.as_str(), plain(&name, fields)?),
            Shape::Integer => (name.as_str(), integer(&name, fields)?),
            Shape::List(member) => (member, list(&name, fields)?.into()),
            Shape::Map(member, key) => (member, map(&name, key, fields)?.into()),
        };
        if members.insert(member.to_owned(), value).is_some() {
            return Err(repeated(member));
        }
    }
    Ok(members)
}

fn plain(name: &str, mut fields: Vec<Field>) -> Result<Value, Failure> {
    match fields.iter().position(|field| field.path.is_empty()) {
        None => structure(fields).map(Value::from),
        Some(_) if fields.len() > 1 => Err(repeated(name)),
        Some(only) => Ok(fields.swap_remove(only).value.into()),
    }
}

fn integer(name: &str, fields: Vec<Field>) -> Result<Value, Failure> {
    let number = plain(name, fields)?.as_str().and_then(|text| text.parse::<i64>().ok());
    number.map(Value::from).ok_or_else(|| Failure::invalid(format!("{name} must be an integer")))
}

fn list(name: &str, fields: Vec<Field>) -> Result<Vec<Value>, Failure> {
    let is_numbered = |field: &Field| {
        field.path.last().is_some_and(|part| part.bytes().all(|byte| byte.is_ascii_digit()))
    };
    match &fields[..] {
        // SDKs send an empty list as its bare name.
        [only] if only.path.is_empty() && only.value.is_empty() => Ok(Vec::new()),
        all if all.iter().all(is_numbered) => {
            group(fields).into_iter().map(|(_, element)| plain(name, element)).collect()
        }
        all if all.iter().any(is_numbered) => {
            Err(malformed(format!("only some elements of {name} have a number")))
        }
        // A single element needs no number.
        _ => Ok(vec![plain(name, fields)?]),
    }
}

fn map(name: &str, key: &str, fields: Vec<Field>) -> Result<Map<String, Value>, Failure> {
    let mut map = Map::new();
    for mut pair in list(name, fields)? {
        let mut take = |part| pair.get_mut(part).map(Value::take);
        let (Some(Value::String(key)), Some(value)) = (take(key), take("Value")) else {
            return Err(Failure::missing(&format!("{key} or no Value for an element of {name}")));
        };
        if map.insert(key, value).is_some() {
            return Err(Failure::invalid(format!("two elements of {name} have the same name")));
        }
    }
    Ok(map)
}

fn repeated(name: &str) -> Failure {
    malformed(format!("{name:.100} is given more than once"))
}

fn malformed(message: impl Into<String>) -> Failure {
    Failure::new("MalformedQueryString", message)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn lists_maps_and_numbers_get_their_json_form() {
        let entry = "SendMessageBatchRequestEntry";
        let form = format!(
            "Action=SendMessageBatch&{entry}.10.Id=c&{entry}.2.Id=b&{entry}.2.DelaySeconds=5&\
             {entry}.2.MessageAttribute.1.Name=a.b&{entry}.2.MessageAttribute.1.Value.DataType=%C3%A9+%2B&\
             AttributeName=All&Attribute.Name=x&Attribute.Value=&TagKeys="
        );
        let attributes = json!({"a.b": {"DataType": "é +"}});
        let expected = json!({
            "QueueUrl": "/0/jobs", "AttributeNames": ["All"], "Attributes": {"x": ""}, "TagKeys": [],
            "Entries": [{"Id": "b", "DelaySeconds": 5, "MessageAttributes": attributes}, {"Id": "c"}],
        });
        let parsed = parse("/0/jobs", form.as_bytes()).unwrap();
        assert_eq!(parsed, ("SendMessageBatch".to_owned(), expected));
    }

    #[test]
    fn an_ambiguous_or_malformed_form_is_refused() {
        for (form, message) in [
            ("", "no Action"),
            ("Action=Publish&Version=2010-03-31", "Amazon SNS"),
            ("Action=A&MessageBody=%FF", "MessageBody is not UTF-8"),
            ("Action=A&MessageBody=a&MessageBody=b", "more than once"),
            ("Action=A&MessageBody=a&MessageBody.x=b", "more than once"),
            ("Action=A&Tag.1.Key=a&Tag.1.Value=b&Tags.1.Key=c&Tags.1.Value=d", "more than once"),
            ("Action=A&Tag.1.Key=a&Tag.1.Value=b&Tag.2.Key=a&Tag.2.Value=c", "the same name"),
            ("Action=A&Tag.1.Key=a", "no Value"),
            ("Action=A&TagKey.1=a&TagKey=b", "only some elements"),
            ("Action=A&DelaySeconds=soon", "must be an integer"),
            ("Action=A&a.a.a.a.a.a.a.a.a=1", "more than 8 parts"),
        ] {
            let failure = parse("/", form.as_bytes()).unwrap_err();
            assert!(failure.message.contains(message), "{form}: {failure:?}");
        }
    }
}
