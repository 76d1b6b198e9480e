// Runs one KafkaJS scenario, and exits with 1 if it fails:
//
//   node scenarios.js SCENARIO BOOTSTRAP TOPIC GROUP
//
// TOPIC is empty and has two partitions. test_kafkajs.py runs every method of `scenarios`.
"use strict";

const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const kafkajs = require("kafkajs");

const { CompressionCodecs, CompressionTypes, ConfigResourceTypes, Partitioners } = kafkajs;
CompressionCodecs[CompressionTypes.Snappy] = require("kafkajs-snappy");

const TIMEOUT_MS = 60_000;
const BASE_TIME_MS = Date.now() - 3_600_000;

const [scenario, bootstrap, topic, groupId] = process.argv.slice(2);
const kafka = new kafkajs.Kafka({ brokers: bootstrap.split(","), logLevel: kafkajs.logLevel.WARN });

const scenarios = {
  async recordsComeBackUnchangedWithEachCodecAndAcks() {
    const producer = await startProducer();
    const sent = [];
    for (const codec of ["None", "GZIP", "Snappy"]) {
      for (const acks of [0, 1, -1]) {
        const messages = numbered(10, sent.length);
        await producer.send({ topic, messages, acks, compression: CompressionTypes[codec] });
        sent.push(...messages);
      }
    }
    const { received } = await startMember();
    await waitUntil(() => received.length >= sent.length, "all records");
    assert.deepEqual(received, sent);
  },

  async anIdempotentProducerGetsConsecutiveOffsets() {
    const producer = await startProducer({ idempotent: true, maxInFlightRequests: 1 });
    for (const start of [0, 5, 10]) {
      const [report] = await producer.send({ topic, messages: numbered(5, start) });
      assert.deepEqual([report.baseOffset, report.logAppendTime], [String(start), "-1"]);
    }
  },

  async membersSharePartitionsAndResumeAtTheCommittedOffsets() {
    const first = await startMember();
    const second = await startMember();
    const each = (count) => first.partitions.length === count && second.partitions.length === count;
    await waitUntil(() => each(1), "one partition per member");

    const producer = await startProducer();
    const sendToBoth = (start) =>
      producer.send({ topic, messages: [...numbered(3, start, 0), ...numbered(3, start, 1)] });
    await sendToBoth(0);
    const admin = await connect(kafka.admin());
    await waitUntil(async () => (await committed(admin)).join() === "3,3", "the commits");

    await second.consumer.disconnect();
    await sendToBoth(3);
    await waitUntil(() => first.received.length >= 9, "the new records");
    assert.deepEqual([first.received.length, second.received.length], [9, 3]);
  },

  async theAdminClientFindsAndResetsOffsets() {
    const producer = await startProducer();
    await producer.send({ topic, messages: numbered(10, 0) });
    const admin = await connect(kafka.admin());
    const ofFirst = (partitions) => partitions.find(({ partition }) => partition === 0);

    const byTime = await admin.fetchTopicOffsetsByTimestamp(topic, BASE_TIME_MS + 3500);
    assert.equal(ofFirst(byTime).offset, "4");
    await admin.deleteTopicRecords({ topic, partitions: [{ partition: 0, offset: "2" }] });
    const { low, high } = ofFirst(await admin.fetchTopicOffsets(topic));
    assert.deepEqual([low, high], ["2", "10"]);

    const { consumer } = await startMember();
    await waitUntil(async () => (await committed(admin))[0] === "10", "the commit");
    const { groups } = await admin.describeGroups([groupId]);
    assert.deepEqual([groups[0].state, groups[0].protocol], ["Stable", "RoundRobinAssigner"]);
    await consumer.disconnect();

    assert.ok((await admin.listGroups()).groups.some((group) => group.groupId === groupId));
    await admin.deleteGroups([groupId]);
    assert.deepEqual(await committed(admin), ["-1", "-1"]);
  },

  async theAdminClientManagesTopics() {
    const admin = await connect(kafka.admin());
    const name = `${topic}-created`;
    const create = () => admin.createTopics({ topics: [{ topic: name }], waitForLeaders: false });
    assert.equal(await create(), true);
    assert.equal(await create(), false);
    await admin.deleteTopics({ topics: [name] });

    const resource = { type: ConfigResourceTypes.TOPIC, name: topic };
    const configEntries = [{ name: "retention.ms", value: "86400000" }];
    await admin.alterConfigs({ resources: [{ ...resource, configEntries }] });
    await waitUntil(async () => {
      const query = { resources: [{ ...resource, configNames: ["retention.ms"] }] };
      const { resources } = await admin.describeConfigs(query);
      return resources[0].configEntries.map((entry) => entry.configValue).join() === "86400000";
    }, "the new config");
  },

  async anOversizedRecordIsRejected() {
    const producer = await startProducer();
    const messages = [{ value: Buffer.alloc(2_000_000) }];
    await assert.rejects(producer.send({ topic, messages }), { type: "MESSAGE_TOO_LARGE" });
  },
};

function numbered(count, start, partition = 0) {
  return Array.from({ length: count }, (_, index) => start + index).map((number) => ({
    partition,
    key: `key-${number}`,
    value: `value-${number} `.repeat(20),
    headers: { number: String(number) },
    timestamp: String(BASE_TIME_MS + 1000 * number),
  }));
}

async function connect(client) {
  await client.connect();
  return client;
}

function startProducer(options = {}) {
  const createPartitioner = Partitioners.DefaultPartitioner;
  return connect(kafka.producer({ createPartitioner, ...options }));
}

// Joins the group. The result tracks the member's partitions and the records that it received.
async function startMember() {
  const options = { groupId, heartbeatInterval: 100, maxWaitTimeInMs: 100 };
  const consumer = await connect(kafka.consumer(options));
  const member = { consumer, partitions: [], received: [] };
  consumer.on(consumer.events.GROUP_JOIN, ({ payload }) => {
    member.partitions = payload.memberAssignment[topic] ?? [];
  });
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ partition, message }) => {
      member.received.push({
        partition,
        key: String(message.key),
        value: String(message.value),
        headers: { number: String(message.headers.number) },
        timestamp: message.timestamp,
      });
    },
  });
  return member;
}

async function committed(admin) {
  const [{ partitions }] = await admin.fetchOffsets({ groupId, topics: [topic] });
  return partitions.sort((a, b) => a.partition - b.partition).map(({ offset }) => offset);
}

async function waitUntil(condition, what) {
  const deadline = Date.now() + TIMEOUT_MS;
  while (!(await condition())) {
    assert.ok(Date.now() < deadline, `timed out waiting for ${what}`);
    await sleep(50);
  }
}

scenarios[scenario]().then(
  () => process.exit(0),
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
