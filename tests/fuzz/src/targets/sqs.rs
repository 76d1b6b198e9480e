//! The forms of SQS's query protocol, and the XML that repeats their texts.

use tidelog_sqs::echo_sqs_query;

use crate::engine::Target;

pub(super) const QUERY: Target = Target {
    name: "sqs-query",
    samples: || {
        let entry = "SendMessageBatchRequestEntry.1";
        let batch = format!(
            "Action=SendMessageBatch&{entry}.Id=a&{entry}.DelaySeconds=5&{entry}.MessageBody=%3C%26%0D+%C3%A9&\
             {entry}.MessageAttribute.1.Name=n&{entry}.MessageAttribute.1.Value.DataType=String"
        );
        let others = [
            "Action=CreateQueue&Version=2012-11-05&QueueName=q&Attribute.1.Name=DelaySeconds&Attribute.1.Value=1&Tag.1.Key=k&Tag.1.Value=v",
            "Action=ReceiveMessage&AttributeName.1=All&MessageAttributeName=a.*&MaxNumberOfMessages=10&TagKeys=",
        ];
        others.into_iter().chain([batch.as_str()]).map(|form| form.as_bytes().to_vec()).collect()
    },
    run: |input| {
        let (xml, tags, verdict) = match echo_sqs_query(input) {
            Ok(xml) => (xml, 11, "ok".to_owned()),
            Err(xml) => {
                let code = xml.split(['<', '>']).skip_while(|part| *part != "Code").nth(1);
                let code = code.expect("an error has a code").to_owned();
                (xml, 13, code)
            }
        };
        assert_eq!(xml.matches('<').count(), tags, "a text has become an element: {xml}");
        assert!(!xml.contains(|it: char| it < ' ' && !"\t\n".contains(it)), "{xml:?}");
        verdict
    },
    fix_up: None,
    // One byte can be a whole part of a name, which becomes a JSON object.
    allocates: (64 * 1024, 1024),
};
