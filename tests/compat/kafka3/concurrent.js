// An idempotent KafkaJS producer that sends the words of each line of stdin at once, each to both topics:
//
//   node concurrent.js BOOTSTRAP TOPIC TOPIC
//
// It reconnects for the line "reconnect".
"use strict";

const readline = require("node:readline");
const { Kafka, Partitioners, logLevel } = require("kafkajs");

async function main(bootstrap, ...topics) {
  const kafka = new Kafka({ brokers: bootstrap.split(","), logLevel: logLevel.NOTHING });
  const createPartitioner = Partitioners.DefaultPartitioner;
  const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1, createPartitioner });
  await producer.connect();
  const send = (value) =>
    producer.sendBatch({ topicMessages: topics.map((topic) => ({ topic, messages: [{ value }] })) });
  for await (const line of readline.createInterface({ input: process.stdin })) {
    if (line === "reconnect") {
      await producer.disconnect();
      await producer.connect();
    } else {
      await Promise.all(line.split(" ").map(send));
    }
    console.log(`done: ${line}`);
  }
}

main(...process.argv.slice(2));
