// Produces and consumes one record with KafkaJS and SCRAM. Prints its value, or the error's name:
//
//   node scram.js BOOTSTRAP TOPIC GROUP CA_FILE MECHANISM USER
//
// The password is on stdin.
"use strict";

const { readFileSync } = require("node:fs");
const { Kafka, Partitioners, logLevel } = require("kafkajs");

const [bootstrap, topic, groupId, ca, mechanism, username] = process.argv.slice(2);
const kafka = new Kafka({
  brokers: bootstrap.split(","),
  logLevel: logLevel.NOTHING,
  connectionTimeout: 30_000,
  ssl: { ca: readFileSync(ca) },
  sasl: { mechanism, username, password: readFileSync(0, "utf8") },
});

async function roundTrip() {
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  await producer.send({ topic, messages: [{ value: "one" }] });
  const consumer = kafka.consumer({ groupId });
  await consumer.connect();
  await consumer.subscribe({ topics: [topic], fromBeginning: true });
  return new Promise((resolve, reject) => {
    consumer.run({ eachMessage: ({ message }) => resolve(`${message.value}`) }).catch(reject);
  });
}

roundTrip()
  .catch((error) => {
    console.error(error);
    return error.type ?? error.name;
  })
  .then((outcome) => process.stdout.write(outcome, () => process.exit(0)));
