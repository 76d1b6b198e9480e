// Produces records, reads them back in a consumer group, and compares.
//
//     TIDELOG_BOOTSTRAP=HOST:PORT,... node example.js PROTO_DIRECTORY
//
// For a secured cluster, also set TIDELOG_TLS_CA, and TIDELOG_TOKEN or TIDELOG_TOKEN_FILE.
//
// The stubs are made from the proto files when the program starts.
'use strict';

const assert = require('node:assert');
const { randomUUID } = require('node:crypto');
const { readFileSync } = require('node:fs');
const { isIP } = require('node:net');
const { setTimeout: pause } = require('node:timers/promises');
const { checkServerIdentity } = require('node:tls');
const grpc = require('@grpc/grpc-js');
const protoLoader = require('@grpc/proto-loader');

const RECORDS = 300;
const PAUSE_MS = 10;
const WITHIN_MS = 60_000;
const OPEN_WITHIN_MS = 10_000;
// Longer than a broker tries by itself, which is 10 s for topics.
const ATTEMPT_MS = 12_000;
// A broker that is frozen closes no connection: pings find it.
const OPTIONS = {
  'grpc.keepalive_time_ms': 2000,
  'grpc.keepalive_timeout_ms': 2000,
  // Brokers send messages of up to 17 MiB. With gRPC's default of 4 MiB a large record blocks the group.
  'grpc.max_receive_message_length': 17 << 20,
};
const LARGE_VALUE_BYTES = 5 << 20;
// What a connection that broke, or a broker that is busy, ends a call with.
const { status } = grpc;
const TRANSIENT = [
  status.UNAVAILABLE,
  status.DEADLINE_EXCEEDED,
  status.CANCELLED, // An expired deadline can arrive as this.
  status.RESOURCE_EXHAUSTED,
  status.INTERNAL,
];

const definition = protoLoader.loadSync(
  ['admin', 'group', 'log'].map((name) => `tidelog/v1/${name}.proto`),
  // Without defaults a partition 0 would be undefined; offsets are strings, for numbers end at 2^53.
  { includeDirs: [process.argv[2]], keepCase: true, longs: String, defaults: true, oneofs: true },
);
const { AdminService, GroupService, LogService } = grpc.loadPackageDefinition(definition).tidelog.v1;

// What a broker says to one item: the call went well, the item did not.
class Refused extends Error {
  constructor(error) {
    super(`${error.name}: ${error.message}`);
    this.error = error;
  }
}

// With a CA file, a channel uses TLS and sends the API token or OIDC token with every call.
function channelCredentials(host) {
  const { TIDELOG_TLS_CA: ca, TIDELOG_TOKEN: text, TIDELOG_TOKEN_FILE: file } = process.env;
  const token = (text || (file ? readFileSync(file, 'utf8') : '')).trim();
  if (!ca) {
    if (token) throw new Error('a token needs TLS: set TIDELOG_TLS_CA');
    return grpc.credentials.createInsecure();
  }
  const tls = grpc.credentials.createSsl(readFileSync(ca), null, null, {
    checkServerIdentity: (_name, certificate) => checkServerIdentity(host, certificate),
  });
  if (!token) return tls;
  const bearer = grpc.credentials.createFromMetadataGenerator((_call, done) => {
    const metadata = new grpc.Metadata();
    metadata.set('authorization', `Bearer ${token}`);
    done(null, metadata);
  });
  return grpc.credentials.combineChannelCredentials(tls, bearer);
}

// grpc-js sends the host as the TLS server name, and Node rejects an IP address there. Brokers ignore the
// name, so send a placeholder. The credentials still verify the certificate against the real host.
function connect(Service, broker) {
  const host = broker.replace(/:\d+$/, '').replace(/^\[(.*)\]$/, '$1');
  const placeholder = isIP(host) ? { 'grpc.ssl_target_name_override': 'tidelog.invalid' } : {};
  return new Service(broker, channelCredentials(host), { ...OPTIONS, ...placeholder });
}

// Calls any broker: all of them take all calls made here, and pass on what is for a leader.
class Cluster {
  constructor(brokers) {
    this.brokers = brokers;
    this.turn = 0;
    this.clients = new Map();
  }

  client(Service, turn = this.turn) {
    const broker = this.brokers[turn % this.brokers.length];
    const name = `${Service.serviceName}@${broker}`;
    if (!this.clients.has(name)) {
      this.clients.set(name, connect(Service, broker));
    }
    return this.clients.get(name);
  }

  // Calls until `check(answer)` succeeds or something fails for good, broker after broker. `onDoubt` is
  // told of each failed attempt that may have had its effect all the same.
  async call(Service, method, request, check, onDoubt = () => {}) {
    const giveUp = Date.now() + WITHIN_MS;
    for (;;) {
      try {
        return check(await unary(this.client(Service), method, request));
      } catch (err) {
        if (err.code === undefined && !(err instanceof Refused)) throw err;
        if (!err.error || err.error.maybe_written) onDoubt();
        // The gRPC code says as much as `retriable`; the whole error is in grpc-status-details-bin.
        const again = err.error ? err.error.retriable : TRANSIENT.includes(err.code);
        if (!again || Date.now() > giveUp) throw err;
        console.error(`the next broker is tried: ${err.message}`);
        await pause(Math.max(200, err.error ? err.error.retry_after_ms : 0));
        this.turn += 1;
      }
    }
  }

  close() {
    for (const client of this.clients.values()) client.close();
  }
}

function unary(client, method, request) {
  return new Promise((resolve, reject) => {
    const deadline = Date.now() + ATTEMPT_MS;
    client[method](request, { deadline }, (err, answer) => (err ? reject(err) : resolve(answer)));
  });
}

async function createTopic(cluster, name) {
  const configs = [{ name: 'max.message.bytes', value: String(8 << 20) }];
  const request = { topics: [{ name, partitions: 3, configs }] };
  await cluster.call(AdminService, 'CreateTopics', request, ({ results: [{ error }] }) => {
    // The name is ours alone: an attempt without an answer has created it.
    if (error && error.name !== 'TOPIC_ALREADY_EXISTS') throw new Refused(error);
  });
}

// Tells where the record lies: it is on disk at a majority of the replicas.
function produce(cluster, topic, key, value, onDoubt) {
  const records = [{ key: Buffer.from(key), value: Buffer.from(value) }];
  // The broker gives up before the call does, so that it can say what it knows.
  const request = { topic, records, timeout_ms: 4000 };
  const check = ({ results: [{ partition, offset, error }] }) => {
    if (error) throw new Refused(error);
    return `${partition}/${offset}`;
  };
  return cluster.call(LogService, 'ProduceRecords', request, check, onDoubt);
}

// Hands records to `handle`, shared with the other members of the group, until `stop` says so.
//
// The broker commits what is acknowledged, about once a second and at the end. What is not comes again,
// so `handle` must not mind a record twice.
async function consume(cluster, group, topic, stop, handle) {
  const open = {
    group_id: group,
    subscription: { topics: [topic], client_id: 'example' },
    start: { bound: 'OFFSET_BOUND_EARLIEST' },
    credit_records: 100,
  };
  for (let turn = 0; !stop.aborted; turn += 1) {
    const stream = cluster.client(GroupService, turn).Subscribe();
    // Pings begin once there is a connection; a frozen broker accepts one and says nothing on it.
    const watch = setTimeout(() => stream.cancel(), OPEN_WITHIN_MS);
    // With the end of the requests the broker commits, leaves the group and ends the stream.
    const end = () => {
      stream.end();
      setTimeout(() => stream.cancel(), OPEN_WITHIN_MS).unref();
    };
    stop.addEventListener('abort', end);
    try {
      stream.write({ open });
      for await (const { records: batch } of stream) {
        clearTimeout(watch);
        for (const { offset, record } of batch ? batch.records : []) {
          handle(batch.partition, offset, record);
          if (stop.aborted) continue;
          const { partition, granted_epoch } = batch;
          stream.write({ ack: { topic, partition, granted_epoch, offsets: [offset] } });
          stream.write({ credit: { records: 1 } });
        }
      }
    } catch (err) {
      // The member may have been expired, which a new subscription heals.
      const again = [...TRANSIENT, status.FAILED_PRECONDITION];
      if (!again.includes(err.code)) throw err;
      console.error(`the next broker is subscribed at: ${err.message}`);
      await pause(200);
    } finally {
      clearTimeout(watch);
      stop.removeEventListener('abort', end);
    }
  }
}

async function main() {
  const cluster = new Cluster((process.env.TIDELOG_BOOTSTRAP || '127.0.0.1:7071').split(','));
  const topic = `languages-node-${randomUUID()}`;
  await createTopic(cluster, topic);

  const acked = new Map();
  const read = new Map();
  const doubted = new Set();
  const stop = new AbortController();
  const consuming = consume(cluster, topic, topic, stop.signal, (partition, offset, record) =>
    read.set(`${partition}/${offset}`, `${record.key} ${record.value}`),
  );
  const failed = consuming.then(() => {}, (err) => err);
  for (let number = 0; number < RECORDS; number += 1) {
    const key = `user-${number % 17}`;
    const value = `event ${number}`.padEnd(number === RECORDS / 2 ? LARGE_VALUE_BYTES : 0);
    const place = await produce(cluster, topic, key, value, () => doubted.add(`${key} ${value}`));
    acked.set(place, `${key} ${value}`);
    await pause(PAUSE_MS);
  }

  const giveUp = Date.now() + WITHIN_MS;
  const missing = () => [...acked.keys()].some((place) => !read.has(place));
  while (missing() && Date.now() < giveUp) {
    const err = await Promise.race([failed, pause(50)]);
    if (err) throw err;
  }
  stop.abort();
  await consuming;

  for (const [place, record] of acked) assert.equal(read.get(place), record, `at ${place}`);
  // An attempt without an answer may have written: the record is then there once more.
  const extra = [...read.keys()].filter((place) => !acked.has(place));
  for (const place of extra) assert(doubted.has(read.get(place)), `${place} was never produced`);
  const { offsets } = await cluster.call(GroupService, 'FetchOffsets', { group_id: topic }, (a) => a);
  const done = new Map(offsets.map(({ partition, committed }) => [partition, Number(committed.offset)]));
  for (const place of acked.keys()) {
    const [partition, offset] = place.split('/').map(Number);
    assert(done.get(partition) > offset, `${place} is not committed`);
  }
  const committed = JSON.stringify(Object.fromEntries(done));
  console.log(
    `node: ${acked.size} records acked and read, ${extra.length} duplicates, committed ${committed}`,
  );
  cluster.close();
}

main().catch((err) => {
  console.error(err);
  process.exit(1);
});
