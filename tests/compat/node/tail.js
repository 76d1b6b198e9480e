// Prints a group's records for harness/tails.py: node tail.js BOOTSTRAP TOPIC GROUP RACK
"use strict";

const { Kafka, logLevel } = require("kafkajs");

const [bootstrap, topic, groupId, rackId] = process.argv.slice(2);
const kafka = new Kafka({
  brokers: bootstrap.split(","),
  logLevel: logLevel.WARN,
  logCreator: () => console.error,
  connectionTimeout: 30_000,
});

async function tail() {
  const consumer = kafka.consumer({ groupId, rackId, maxWaitTimeInMs: 500 });
  await consumer.connect();
  // KafkaJS cannot fail on a reset. It would print the topic again.
  await consumer.subscribe({ topics: [topic], fromBeginning: true });
  await consumer.run({ eachMessage: ({ message }) => console.log(message.offset) });
}

tail();
