// An idempotent KafkaJS producer that sends each line of stdin, and prints its offset:
//
//   node recreated.js BOOTSTRAP TOPIC
"use strict";

const readline = require("node:readline");
const { Kafka, Partitioners, logLevel } = require("kafkajs");

async function main(bootstrap, topic) {
  const kafka = new Kafka({ brokers: bootstrap.split(","), logLevel: logLevel.NOTHING });
  const createPartitioner = Partitioners.DefaultPartitioner;
  const producer = kafka.producer({ idempotent: true, createPartitioner });
  await producer.connect();
  for await (const value of readline.createInterface({ input: process.stdin })) {
    const [report] = await producer.send({ topic, messages: [{ value }] });
    console.log(`${value} at ${report.baseOffset}`);
  }
}

main(...process.argv.slice(2));
