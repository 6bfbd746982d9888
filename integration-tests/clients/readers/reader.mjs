// Reads with KafkaJS; see "Reader matrix" in the README of the integration tests.
import { createRequire } from 'node:module';
import process from 'node:process';

// Unlike `import`, `require` searches NODE_PATH.
const require = createRequire(import.meta.url);
const { Kafka, logLevel } = require('kafkajs');
require('../node/kafka.js'); // Registers the codecs.

const FETCH_BYTES = 32 << 10;

function print(...fields) {
  process.stdout.write(`${fields.join(' ')}\n`);
}

async function read(id, broker, topic, isolation, offset) {
  const consumer = new Kafka({ clientId: id, brokers: [broker], logLevel: logLevel.NOTHING, connectionTimeout: 30000 }).consumer({
    groupId: id,
    readUncommitted: isolation === 'read_uncommitted',
    maxBytesPerPartition: FETCH_BYTES,
    maxWaitTimeInMs: 500,
  });
  consumer.on(consumer.events.CRASH, ({ payload }) => print(id, 'error', payload.error));
  await consumer.connect();
  await consumer.subscribe({ topic });
  const running = consumer.run({
    autoCommit: false,
    eachMessage: async ({ message }) =>
      print(id, message.offset, message.timestamp, message.key?.toString('hex'), message.value?.toString('hex')),
  });
  consumer.seek({ topic, partition: 0, offset });
  await running;
}

for (const fields of process.argv.slice(2).map((argument) => argument.split(','))) {
  read(...fields).catch((error) => print(fields[0], 'error', error));
}
process.stdin.on('end', () => process.exit()).resume();
